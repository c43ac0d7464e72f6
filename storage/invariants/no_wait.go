package invariants

import (
	"bytes"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// inspectEvery is how long a span of NoWait runs before its goroutine is inspected, and between two inspections.
	inspectEvery = 20 * time.Millisecond
	// restFactor is how many times longer than an inspection the pause after it is. An inspection stops all goroutines.
	restFactor = 20
)

// waits are the states of a goroutine, as a stack trace names them, that can last for any time. A goroutine that waits
// for a mutex or for the garbage collector is merely slow.
var waits = []string{"select", "chan receive", "chan send", "IO wait", "sleep", "sync.Cond.Wait", "sync.WaitGroup.Wait"}

// inspecting is held during an inspection and the pause after it.
var inspecting sync.Mutex

// NoWait checks that a goroutine does not wait for a channel, a timer or a socket between Begin and End. It needs no help
// from the code that waits, because it inspects the goroutine's stack if the span lasts. It therefore misses short waits.
//
// The zero value is ready to use. One goroutine at a time may call its methods.
type NoWait struct{ current *span }

// span is the time from one Begin to its End.
type span struct {
	what      string
	goroutine []byte // how its stack trace begins, up to its state
	ended     atomic.Bool
	timer     atomic.Pointer[time.Timer]
	breach    func(holds bool, format string, args ...any)
}

// Begin begins a span on the calling goroutine. what names the span in the report of a breach.
func (w *NoWait) Begin(what string) { w.begin(what, Check) }

func (w *NoWait) begin(what string, breach func(bool, string, ...any)) {
	head := make([]byte, 64)
	head = head[:runtime.Stack(head, false)] // "goroutine 7 [running]:"
	w.current = &span{what: what, goroutine: head[:bytes.IndexByte(head, '[')+1], breach: breach}
	w.current.inspectLater()
}

// End ends the span, if there is one.
func (w *NoWait) End() {
	if s := w.current; s != nil {
		s.ended.Store(true)
		s.timer.Load().Stop()
		w.current = nil
	}
}

func (s *span) inspectLater() { s.timer.Store(time.AfterFunc(inspectEvery, s.inspect)) }

func (s *span) inspect() {
	if s.ended.Load() {
		return
	}
	defer s.inspectLater()
	if !inspecting.TryLock() {
		return
	}

	began := time.Now()
	stack := stackOf(s.goroutine)
	time.AfterFunc(restFactor*time.Since(began), inspecting.Unlock)

	isWaiting := slices.ContainsFunc(waits, func(state string) bool { return bytes.HasPrefix(stack, []byte(state)) })
	s.breach(!isWaiting || s.ended.Load(), "a goroutine waits during %s: [%s", s.what, stack)
}

// stackOf returns the stack trace of a goroutine from its state on, or nil if the goroutine has ended.
func stackOf(goroutine []byte) []byte {
	all := make([]byte, 1<<20)
	n := runtime.Stack(all, true)
	for n == len(all) {
		all = make([]byte, 4*len(all))
		n = runtime.Stack(all, true)
	}

	for trace := range bytes.SplitSeq(all[:n], []byte("\n\n")) {
		if rest, ok := bytes.CutPrefix(trace, goroutine); ok {
			return rest
		}
	}
	return nil
}
