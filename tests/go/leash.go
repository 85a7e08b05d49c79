package main

import (
	"io"
	"os"
	"time"
)

// leash stops this process's work when standard input ends. A test that dies closes that input too,
// so no peer outlives its test. Any input stops only the sending: consumers and transaction checks
// go on.
type leash struct {
	halt chan struct{}
	end  chan struct{}
}

func newLeash() *leash {
	l := &leash{halt: make(chan struct{}), end: make(chan struct{})}
	go func() {
		_, _ = os.Stdin.Read(make([]byte, 1))
		close(l.halt)
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(l.end)
	}()
	return l
}

func (l *leash) cut() bool {
	select {
	case <-l.halt:
		return true
	default:
		return false
	}
}

func (l *leash) await() { <-l.end }

// pause sleeps for the given time, or until standard input ends.
func (l *leash) pause(atMost time.Duration) {
	if atMost <= 0 {
		return
	}
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-l.end:
	case <-timer.C:
	}
}
