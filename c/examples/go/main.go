// Notes appends its arguments to a log, keeps the last three notes, and prints them.
//
//	go build -tags static
//	./notes DIRECTORY NOTE...
//
// Without the tag, it uses the shared library.
package main

import (
	"errors"
	"fmt"
	"os"
)

const keptNotes = 3

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: notes DIRECTORY NOTE...")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(directory string, notes []string) (err error) {
	log, err := Open(directory)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	for _, note := range notes {
		if _, err := log.Append([]byte(note)); err != nil {
			return err
		}
	}
	first, end, err := log.Offsets()
	if err != nil {
		return err
	}
	if end-first > keptNotes {
		first = end - keptNotes
		if err := log.TruncateFront(first); err != nil {
			return err
		}
	}
	for offset := first; offset < end; offset++ {
		note, err := log.Read(offset)
		if err != nil {
			return err
		}
		fmt.Printf("%d %q\n", offset, note)
	}
	return nil
}
