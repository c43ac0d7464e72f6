package listener

import "runtime"

// writersPerProcessor bounds the long writes that are ready to run. That many writers keep a processor busy, and
// together they need only a few milliseconds to write one part each.
const writersPerProcessor = 16

// runnableWriters has an element for each long write in the scheduler's queue. Like that queue, it belongs
// to the process.
var runnableWriters = make(chan struct{}, writersPerProcessor*runtime.GOMAXPROCS(0))

// Yield lets other goroutines run between two parts of a long write. It is safe for concurrent use.
//
// A write does not block while the socket's buffer has room, and the scheduler has no priorities. When a
// large message goes to a thousand clients, every other goroutine would wait behind a thousand writers. That
// is long enough for Raft to miss its heartbeats and elect a new leader.
//
// Only a few writers therefore wait in the scheduler's queue, and the others block here in order of arrival. No writer
// holds a slot in runnableWriters during I/O, so a client that does not read delays no other.
func Yield() {
	runnableWriters <- struct{}{}
	runtime.Gosched()
	<-runnableWriters
}
