package catalog

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
)

// Process is one run of a node; a restart gives the node a new process. Process is also the Op that restores a
// process from a snapshot.
type Process struct {
	ID   kernel.ProcessID
	Node string // Raft ID
	Boot uint64 // the random ID in the process's hellos to other nodes; 0 without a cluster listener
	// Crashed is set for a process that EndCrashedProcess has ended.
	Crashed bool
	// Fenced is set while the process can hold no lease, because it has failed to renew one.
	Fenced bool
	// Slow is set while the process can hold no lease, because its disk is slow. The process keeps serving.
	Slow bool
}

// FenceProcess sets Process.Fenced and Process.Slow. A process that has ended is not an error.
type FenceProcess struct {
	ID     kernel.ProcessID
	Fenced bool
	Slow   bool
}

// RegisterProcess issues a new process ID, returned in Result.Process, to the node with the
// Raft ID Node. It ends the node's previous process. It fails with CodeNotAllowed if the
// node was removed from the cluster.
type RegisterProcess struct {
	Node string
	Boot uint64 // see Process.Boot
}

// EndProcess ends a process and removes the topics that it stores. A process that has ended
// is not an error.
type EndProcess struct{ ID kernel.ProcessID }

// EndCrashedProcess ends a process as EndProcess does, before its lease has run out. The process remains among the
// LeaseHolders until an EndProcess or its node's next registration, so that every controller waits for that lease.
type EndCrashedProcess struct{ ID kernel.ProcessID }

func (op RegisterProcess) apply(s *State, res *Result) error {
	if s.Removed(op.Node) {
		return kernel.Errorf(kernel.CodeNotAllowed, "node", op.Node, "node was removed from the cluster")
	}
	s.endProcessOf(op.Node, res)
	s.lastProcess++
	res.Process = s.lastProcess
	_ = Process{ID: res.Process, Node: op.Node, Boot: op.Boot}.apply(s, res)
	return res.changed(op)
}

func (p Process) apply(s *State, _ *Result) error {
	if p.Crashed {
		s.crashed = s.crashed.Put(numberKey(uint32(p.ID)), p)
	} else {
		s.processes = s.processes.Put(numberKey(uint32(p.ID)), p)
	}
	return nil
}

func (op EndCrashedProcess) apply(s *State, res *Result) error {
	p, ok := s.processes.Get(numberKey(uint32(op.ID)))
	if !ok {
		return nil
	}

	s.endProcess(op.ID, res)
	p.Crashed = true
	return p.apply(s, res)
}

func (op FenceProcess) apply(s *State, res *Result) error {
	p, ok := s.processes.Get(numberKey(uint32(op.ID)))
	if !ok || (p.Fenced == op.Fenced && p.Slow == op.Slow) {
		return nil
	}
	p.Fenced = op.Fenced
	p.Slow = op.Slow
	_ = p.apply(s, res)
	return res.changed(op)
}

func (op EndProcess) apply(s *State, res *Result) error {
	s.endProcess(op.ID, res)
	return nil
}

func (s *State) endProcess(id kernel.ProcessID, res *Result) {
	s.TopicsAt(kernel.Location{Process: id}, func(t *kernel.Topic) { s.dropTopic(t.ID, res) })
	_ = remove(&s.processes, numberKey(uint32(id)), EndProcess{id}, res)
	_ = remove(&s.crashed, numberKey(uint32(id)), EndProcess{id}, res)
}

func (s *State) endProcessOf(node string, res *Result) {
	s.LeaseHolders(func(p Process) {
		if p.Node == node {
			s.endProcess(p.ID, res)
		}
	})
}

// EndedProcesses returns the number of processes that have ended. It never decreases.
func (s *State) EndedProcesses() uint64 { return uint64(s.lastProcess) - uint64(s.processes.Len()) }

// Process returns the Raft ID of the node of a running process.
func (s *State) Process(id kernel.ProcessID) (node string, ok bool) {
	p, ok := s.processes.Get(numberKey(uint32(id)))
	return p.Node, ok
}

// Processes calls fn for every running process and the Raft ID of its node, by ID.
func (s *State) Processes(fn func(id kernel.ProcessID, node string)) {
	s.processes.Each(func(p Process) { fn(p.ID, p.Node) })
}

// LeaseHolders calls fn for every process that may hold a lease: first the running ones, and then the crashed ones.
func (s *State) LeaseHolders(fn func(Process)) {
	s.processes.Each(fn)
	s.crashed.Each(fn)
}

// ProcessCrashed reports whether a process has ended, but is still among the LeaseHolders.
func (s *State) ProcessCrashed(id kernel.ProcessID) bool { return s.crashed.Has(numberKey(uint32(id))) }

// ProcessEnded reports whether a process has ended. It is false for an ID that was issued
// after this state.
func (s *State) ProcessEnded(id kernel.ProcessID) bool {
	return id != 0 && id <= s.lastProcess && !s.processes.Has(numberKey(uint32(id)))
}

// ProcessFenced reports whether a process is running and fenced.
func (s *State) ProcessFenced(id kernel.ProcessID) bool {
	p, _ := s.processes.Get(numberKey(uint32(id)))
	return p.Fenced
}

// ProcessSlow reports whether a process is running without a lease because its disk is slow.
func (s *State) ProcessSlow(id kernel.ProcessID) bool {
	p, _ := s.processes.Get(numberKey(uint32(id)))
	return p.Slow
}

// LeaseLost reports whether a process is fenced, is slow or has ended.
func (s *State) LeaseLost(id kernel.ProcessID) bool {
	return s.ProcessFenced(id) || s.ProcessSlow(id) || s.ProcessEnded(id)
}

// numberKey returns a map key that sorts numerically.
func numberKey(n uint32) string { return string(binary.BigEndian.AppendUint32(nil, n)) }

func locationKey(l kernel.Location) string { return numberKey(l.Group) + numberKey(uint32(l.Process)) }
