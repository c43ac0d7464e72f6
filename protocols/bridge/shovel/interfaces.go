package shovel

import (
	"context"
	"errors"
)

// ErrEnd is the error with which a Source says that it has no more messages. It is not io.EOF, which a
// socket returns when its peer restarts.
var ErrEnd = errors.New("the source has no more messages")

// The limits of a batch.
const (
	MaxBatch      = 4096
	MaxBatchBytes = 1 << 20
)

// Source is where a shovel reads. One call of Receive, one of Settle and any of Lag may run at once.
// After an error of Receive or Settle, the source is closed and opened again.
type Source interface {
	// Receive waits for the next messages: at most MaxBatch, and about MaxBatchBytes. It returns
	// ErrEnd if there will be no more, and ctx's error, without a loss, if ctx ends first.
	Receive(ctx context.Context) ([]*Message, error)
	// Settle acknowledges the oldest unsettled messages, or any that are Message.Independent. The Err
	// of each is nil, or a refusal that the Task has accepted.
	Settle(ctx context.Context, batch []*Message) error
	// Lag returns the number of messages that are not settled, or -1 if that is unknown.
	Lag(ctx context.Context) (int64, error)
	// Close returns the unsettled messages to the source.
	Close()
}

// Log is a Source that does not remove messages when they are settled. The shovel stores its position instead.
type Log interface {
	Source
	// Position returns for each partition an offset below which all messages are settled. The caller
	// owns the map.
	Position() map[int32]int64
}

// Queue is a Source at another broker that may have other consumers.
type Queue interface {
	Source
	// Alone reports whether the queue had no other consumers when the source subscribed.
	Alone() bool
}

// Crashing is a Source at another broker that may fail while it converts a message.
type Crashing interface {
	Source
	// Crashed reports whether the broker has ended the connection for an internal error that it does not explain.
	// It may be called once, after Close.
	Crashed() bool
}

// Limited is a Source that takes messages from a queue ahead of Receive.
type Limited interface {
	Source
	// Limit lets the source hold up to n unsettled messages from now on. It keeps those that it has.
	// The source of a shovel for which Spec.Paced is true takes none before the first call.
	Limit(ctx context.Context, n int) error
}

// Expiring is a Limited source whose queue the other broker may delete while it has no consumer.
type Expiring interface {
	Limited
	// Unused returns an error if the queue can expire, because the source has failed to keep a consumer on it while the
	// target is full. Otherwise it returns nil.
	Unused() error
}

// Resume is what a shovel has stored about its source. It is zero at first.
type Resume struct {
	// Position is the stored Log.Position. It must not be modified.
	Position map[int32]int64
	// Alone is the stored Queue.Alone. If it is set, a consumer of the queue is probably the shovel's own, on a lost
	// connection. Later messages must not overtake the messages that this consumer holds.
	Alone bool
}

// sharedSource is a Source whose messages stay available to others until they are settled.
type sharedSource interface {
	// lock keeps other shovels away until unlock is called. It is held from omitTaken to Settle.
	lock(ctx context.Context) (unlock func(), err error)
	// omitTaken precedes each attempt. It sets Omit in the messages that others have taken since Receive.
	omitTaken(ctx context.Context, batch []*Message) error
}

// Target is where a shovel publishes. It is not used concurrently, unless it is a ConcurrentTarget.
type Target interface {
	// Send publishes messages in order and waits for their outcomes, or until ctx ends. It sets
	// Err to nil in each message that the target has stored, and to the reason in each that it
	// has not. It may leave later ones untouched. After an error the target is closed and opened
	// again.
	Send(ctx context.Context, batch []*Message) error
	Close()
}

// ConcurrentTarget is a Target that may take several calls of Send at once. Each then has one message,
// and an error is the outcome of that message alone.
type ConcurrentTarget interface {
	Target
	// Concurrency returns the most calls at once. With 1, it is an ordinary Target.
	Concurrency() int
}

// stallingTarget is a Target whose Send has no time limit.
type stallingTarget interface {
	// Stall returns an error if Send has made no progress for StuckTime. It is safe for concurrent use.
	Stall() error
}

// Task is what differs between a shovel and a topic route. Only the Runner's goroutine calls it.
type Task interface {
	OpenSource(ctx context.Context) (Source, error)
	OpenTarget(ctx context.Context) (Target, error)
	// Admit precedes each attempt. An error blocks the runner.
	Admit(ctx context.Context) error
	// Prepare is called once for each valid message.
	Prepare(m *Message)
	// Refuse gets the messages of an attempt whose Err is a refusal, before they are settled. With an error it returns
	// how many messages at the front may be settled; the message after them blocks the runner.
	Refuse(ctx context.Context, refused []*Message) (int, error)
	// Wait precedes each pause in which the runner holds a message that it could not move.
	Wait(m *Message)
	// Settled follows Source.Settle.
	Settled(ctx context.Context, batch []*Message) error
}
