package main

// #cgo !static pkg-config: stonelog
// #cgo static pkg-config: stonelog-static
// #include <stdlib.h>
// #include <stonelog.h>
import "C"

import "unsafe"

// Error has a STONELOG_ERR_ code, and a message that says what to do.
type Error struct {
	Code    int
	Message string
}

func (e *Error) Error() string { return e.Message }

// check frees the error of a call. It works even if the goroutine has changed its thread since.
func check(code C.int, failure **C.stonelog_error) error {
	if code >= 0 {
		return nil
	}
	defer C.stonelog_error_free(*failure)
	return &Error{int(code), C.GoString(C.stonelog_error_message(*failure))}
}

// A call in C keeps its thread while it waits for the disk, so Go would start a thread for each
// goroutine. The others wait here instead. The appends that have a slot share one sync.
var slots = make(chan struct{}, 32)

// takeSlot waits for a slot, and returns the function that frees it.
func takeSlot() func() {
	slots <- struct{}{}
	return func() { <-slots }
}

// Log is an open log. Goroutines may share it, but Close must be the last call.
type Log struct{ handle *C.stonelog_log }

// Open creates the log, or recovers it after a crash.
func Open(directory string) (*Log, error) {
	path := C.CString(directory)
	defer C.free(unsafe.Pointer(path))
	var handle *C.stonelog_log
	var failure *C.stonelog_error
	if err := check(C.stonelog_log_open(path, nil, &handle, &failure), &failure); err != nil {
		return nil, err
	}
	return &Log{handle}, nil
}

// Append returns the record's offset when the record is on the disk.
func (l *Log) Append(record []byte) (uint64, error) {
	defer takeSlot()()
	var offset C.uint64_t
	var failure *C.stonelog_error
	data := unsafe.Pointer(unsafe.SliceData(record))
	code := C.stonelog_log_append(l.handle, data, C.size_t(len(record)), &offset, &failure)
	return uint64(offset), check(code, &failure)
}

// Read returns a copy of a record.
func (l *Log) Read(offset uint64) ([]byte, error) {
	defer takeSlot()()
	var record *C.stonelog_record
	var data unsafe.Pointer
	var length C.size_t
	var failure *C.stonelog_error
	code := C.stonelog_log_read(l.handle, C.uint64_t(offset), &record, &data, &length, &failure)
	if err := check(code, &failure); err != nil {
		return nil, err
	}
	defer C.stonelog_record_free(record)
	return C.GoBytes(data, C.int(length)), nil
}

// Offsets returns the offset of the first record, and the one after the last durable record.
func (l *Log) Offsets() (uint64, uint64, error) {
	var first, end C.uint64_t
	var failure *C.stonelog_error
	code := C.stonelog_log_offsets(l.handle, &first, &end, nil, &failure)
	return uint64(first), uint64(end), check(code, &failure)
}

// TruncateFront removes the records below first.
func (l *Log) TruncateFront(first uint64) error {
	defer takeSlot()()
	var failure *C.stonelog_error
	return check(C.stonelog_log_truncate_front(l.handle, C.uint64_t(first), &failure), &failure)
}

// Close closes and frees the log.
func (l *Log) Close() error {
	var failure *C.stonelog_error
	code := C.stonelog_log_close(l.handle, &failure)
	C.stonelog_log_free(l.handle)
	l.handle = nil
	return check(code, &failure)
}
