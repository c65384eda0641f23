// Appends from 500 goroutines with the example's Log. It prints its records, and its threads.
package main

import (
	"fmt"
	"os"
	"sync"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	log, err := Open("log")
	must(err)
	var appends sync.WaitGroup
	for i := 0; i < 500; i++ {
		appends.Add(1)
		go func() {
			defer appends.Done()
			_, err := log.Append([]byte("reading"))
			must(err)
		}()
	}
	appends.Wait()
	_, end, err := log.Offsets()
	must(err)
	must(log.Close())
	// Go ends no idle thread.
	threads, err := os.ReadDir("/proc/self/task")
	must(err)
	fmt.Println(end, len(threads))
}
