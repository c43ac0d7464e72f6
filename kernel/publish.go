package kernel

// Result is the outcome of one publish.
type Result struct {
	// Offset is the record's (or batch's first record's) offset when the
	// publish had exactly one durable target, else -1.
	Offset int64
	// Err is nil when every durable target has the record on a majority of
	// replicas, fsynced. CodeUnknown means it may or may not be there.
	Err error
	// Unmatched reports that the publish has reached nobody: it was routed only to inboxes in which no subscription wanted
	// it, or only to queues that were being deleted.
	Unmatched bool
}

// Completion receives the outcomes of publishes. One value serves many
// publishes; token tells which.
type Completion interface {
	// Completed reports the outcome of the publish made with token, exactly
	// once per accepted publish. It may be called from within the publishing
	// call (nothing durable to wait for) or from a kernel goroutine, one call
	// at a time per data group but concurrently between groups. It must
	// not block and must not call back into the kernel.
	Completed(token uint64, res Result)
	// Flush follows a run of Completed calls, so that replies may be coalesced.
	Flush()
}

// Destination is an exchange and a routing key.
type Destination struct{ Exchange, Key string }

// PublishOptions are the choices a publisher has per message.
type PublishOptions struct {
	// Mandatory publishes are not stored (and get no Completed call) when no
	// target matches; the caller sees matched == 0. It also keeps a publish to
	// the default exchange from creating the queue, and from reaching a provisional queue or
	// the topic that a deleted queue has left.
	Mandatory bool
	// Returned, if not nil, concerns a Mandatory message that matches no target but that an exchange log stores. The
	// publish call then does not wait for the log, and stores a function in *Returned. Such a publish does get a
	// Completed call, but only after the caller has called that function.
	Returned *func()
	// Confirm says that the client gets a publisher confirm. It affects only statistics.
	Confirm bool
	// More says that the caller is about to publish again to the same destination. The
	// record waits for that publish, at most a few milliseconds, so that both share a disk
	// sync.
	More bool
	// Burst is that of the publish, or nil. The publisher's Completion may then be flushed only when the burst ends.
	Burst *Burst
	// Keys are additional routing keys. A target that several keys match gets the message once.
	Keys []string
	// ExplicitKey says that the publisher chose the record's key, which is otherwise the routing key.
	ExplicitKey bool
	// Fields gives the typed headers. If it is nil, the record's headers are used as text.
	Fields Fields
	// ID is the deduplication ID; zero means none.
	ID DedupID
}
