package harness

import (
	"bytes"
	"regexp"
	"sync"
)

// readyLine is logged once all listeners accept connections.
const readyLine = "Server startup complete"

// crashLine matches the first line of a report from the Go runtime or the race detector, and a panic
// that net/http has recovered.
var crashLine = regexp.MustCompile(`^(panic: |fatal error: |WARNING: DATA RACE)|http: panic serving`)

// keptBytes is about how much of the output's end, and of a crash report, is kept.
const keptBytes = 64 << 10

// output keeps the end of what a process writes. It looks for the ready line and for crashes as the
// lines arrive, because later output displaces them.
type output struct {
	ready chan struct{}
	once  sync.Once

	mu    sync.Mutex
	buf   bytes.Buffer
	line  []byte // the last line, until it is complete
	crash []byte // the output from the first crash line on
}

func newOutput() *output { return &output{ready: make(chan struct{})} }

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.buf.Write(p)
	if over := o.buf.Len() - keptBytes; over > keptBytes/2 {
		o.buf.Next(over)
	}

	for part := range bytes.Lines(p) {
		o.line = append(o.line, part...)
		if bytes.HasSuffix(part, []byte("\n")) {
			o.scan(o.line)
			o.line = o.line[:0]
		}
	}
	return len(p), nil
}

// scan examines a complete line. The caller holds mu.
func (o *output) scan(line []byte) {
	if bytes.Contains(line, []byte(readyLine)) {
		o.once.Do(func() { close(o.ready) })
	}

	inReport := o.crash != nil || crashLine.Match(line)
	if inReport && len(o.crash) < keptBytes {
		o.crash = append(o.crash, line...)
	}
}

func (o *output) tail() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

// crashReport returns the beginning of the first crash report, or "" if there is none.
func (o *output) crashReport() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.crash)
}
