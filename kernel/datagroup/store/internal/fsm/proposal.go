package fsm

import "github.com/trivium-mq/trivium/kernel"

// Proposer tracks the entries that this process has proposed. Only RequestFlush and
// SendDue are called without the Machine's lock.
type Proposer interface {
	// Take removes and returns the pending proposal whose entry header has this boot ID and
	// counter. It returns nil if no caller in this process waits for that entry.
	Take(boot, counter uint64) Proposal
	// Applied reports that the entry of the last Take has had all its effects.
	Applied()
	// Reject reports that the entry of a proposal from Take is in the log, but has no effect.
	Reject(p Proposal)
	// Reached reports that all entries before term are applied.
	Reached(term uint64)
	// Skip reports that a checkpoint replaced entries that were never applied here.
	Skip()
	// Forget reports that a partition was deleted.
	Forget(id PartitionID)
	// RequestFlush proposes a FlushCommand. It may fail silently.
	RequestFlush()
	// SendDue proposes the entries that were waiting for an Apply.
	SendDue()
}

// Completer writes KV state and answers proposals on its own goroutine, in the order of
// the calls. Except for Run, the Machine calls it with its lock held, and it must not wait.
type Completer interface {
	// Add queues a proposal whose Outcome is final.
	Add(p Proposal)
	// AddPuts queues KV writes of an entry that has no proposal.
	AddPuts(index uint64, puts []byte)
	// AddCall queues a function.
	AddCall(fn func())
	// Post starts the queued work.
	Post()
	// Run runs fn after all posted work and returns its result.
	Run(fn func() error) error
}

// Proposal is an entry that this process awaits. Implementations embed Outcome.
type Proposal interface{ outcome() *Outcome }

// Outcome is the result of one log entry.
type Outcome struct {
	Err      error           // applies to the whole entry
	Outdated bool            // its commands were skipped as stale
	Results  []BatchResult   // by batch
	Answers  []CommandResult // by command
	Puts     [][]byte        // KV writes to make before the callers are answered
	Index    uint64          // log index of the entry

	// Originals holds, by batch, those that the proposer has packed. The proposer sets it, and the Machine takes the elements.
	Originals [][]byte
}

func (o *Outcome) outcome() *Outcome { return o }

// BatchResult is the result of applying one batch.
type BatchResult struct {
	Base int64 // offset of its first record, or -1 if there is none to report; see applyBatch
	Err  error
	// Unmatched is set if the batch has reached only closed or deleted queues, unless it is a Kafka producer's.
	Unmatched bool
}

// CommandResult is the result of applying one command.
type CommandResult struct {
	IDs    []uint64
	Growth int64 // of a MarkCommand's partitions, in offsets
	Err    error
}

var (
	// ErrUnknown is the result of an entry that may or may not have taken effect.
	ErrUnknown = &kernel.Error{Code: kernel.CodeUnknown, Detail: "the outcome is unknown"}
	// ErrNotEmpty is the result of a MarkCommand whose partitions have grown too much.
	ErrNotEmpty = &kernel.Error{Code: kernel.CodePrecondition, Detail: "the queue is not empty"}
	// ErrFenced is the result of a command or batch from an earlier epoch of its session.
	ErrFenced = kernel.NewError(kernel.CodeFenced, "the session was taken over by another connection")
)

// ShareGroupNotFound returns the CodeNotFound error for a share group.
func ShareGroupNotFound(id ShareGroupID) error {
	return kernel.Errorf(kernel.CodeNotFound, "group", "", "there is no share group %d", id)
}

func topicNotFound(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "topic", name, "not found in the data group")
}
