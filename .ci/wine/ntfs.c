/* Gives Wine the two abilities of NTFS that it lacks: a rename over an open file, and a deletion that
 * frees the name at once. The linker puts these functions in the place of the real ones. They act only
 * if LIKE_NTFS is 1, and only if Wine's own rules for sharing allow the deletion. */
#include <windows.h>

BOOL WINAPI __real_MoveFileExW(LPCWSTR from, LPCWSTR to, DWORD flags);
BOOL WINAPI __real_DeleteFileW(LPCWSTR path);

enum { LINUX_RENAME = 82, LINUX_UNLINK = 87, LINUX_ENOENT = 2 };

static BOOL is_like_ntfs(void) {
    char value[2] = "";
    GetEnvironmentVariableA("LIKE_NTFS", value, sizeof value);
    return value[0] == '1';
}

/* Sets the last error if it returns FALSE. */
static BOOL may_delete(LPCWSTR path) {
    DWORD share_all = FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE;
    HANDLE file = CreateFileW(path, DELETE, share_all, NULL, OPEN_EXISTING, 0, NULL);
    return file != INVALID_HANDLE_VALUE && CloseHandle(file);
}

/* A program under Wine is a Linux process, so it can make system calls itself. */
static BOOL call_linux(long long number, LPCWSTR first, LPCWSTR second) {
    HMODULE kernel = GetModuleHandleA("kernel32");
    char *(*unix_name)(LPCWSTR) = (void *)GetProcAddress(kernel, "wine_get_unix_file_name");
    char *first_name = unix_name(first);
    char *second_name = unix_name(second);
    long long result = number;
    __asm__ volatile("syscall" : "+a"(result) : "D"(first_name), "S"(second_name) : "rcx", "r11", "memory");
    HeapFree(GetProcessHeap(), 0, first_name);
    HeapFree(GetProcessHeap(), 0, second_name);
    if (result != 0) SetLastError(result == -LINUX_ENOENT ? ERROR_FILE_NOT_FOUND : ERROR_ACCESS_DENIED);
    return result == 0;
}

BOOL WINAPI __wrap_MoveFileExW(LPCWSTR from, LPCWSTR to, DWORD flags) {
    if (__real_MoveFileExW(from, to, flags)) return TRUE;
    if (GetLastError() != ERROR_ACCESS_DENIED) return FALSE;
    if (is_like_ntfs() && may_delete(to)) return call_linux(LINUX_RENAME, from, to);
    SetLastError(ERROR_ACCESS_DENIED);
    return FALSE;
}

BOOL WINAPI __wrap_DeleteFileW(LPCWSTR path) {
    if (!is_like_ntfs()) return __real_DeleteFileW(path);
    return may_delete(path) && call_linux(LINUX_UNLINK, path, path);
}
