# cmake -B build -DCMAKE_PREFIX_PATH=PREFIX && cmake --build build
cmake_minimum_required(VERSION 4.4)
project(device C)
set(CMAKE_C_STANDARD 23)

find_package(stonelog 0.1 REQUIRED)
find_package(Threads REQUIRED)

add_executable(device device.c)
target_link_libraries(device PRIVATE stonelog::stonelog Threads::Threads)

add_executable(device-static device.c)
target_link_libraries(device-static PRIVATE stonelog::static Threads::Threads)
