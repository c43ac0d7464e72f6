package transaction

import (
	"bytes"
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

const (
	keyPrefix = "x/"

	// maxRecordBytes limits the partitions and offsets of one transaction.
	maxRecordBytes = 4 << 20
	// idBytes is the estimated memory of a transactional ID without its record.
	idBytes = 640
)

// tenantKey names one incarnation of a tenant.
type tenantKey struct {
	name    string
	created uint64 // catalog revision
}

func tenantOf(t *pb.Tenant) tenantKey { return tenantKey{string(t.GetName()), t.GetCreated()} }

// key names a transactional ID.
type key struct {
	tenant tenantKey
	id     string
}

func keyOf(t *pb.Tenant, id []byte) key { return key{tenantOf(t), string(id)} }

func (k key) encode() []byte {
	b := append([]byte(keyPrefix+k.tenant.name), 0)
	return append(binary.BigEndian.AppendUint64(b, k.tenant.created), k.id...)
}

func decodeKey(b []byte) (k key, ok bool) {
	name, rest, _ := bytes.Cut(b[len(keyPrefix):], []byte{0})
	if len(rest) < 8 {
		return key{}, false
	}
	return key{tenantKey{string(name), binary.BigEndian.Uint64(rest)}, string(rest[8:])}, true
}

// entry is a transactional ID in memory.
type entry struct {
	key  key
	turn chan struct{} // the ID's lock, with capacity 1; held from reading the record until the next record is stored
	// opened is the local time at which the last transaction began. Its timeout ignores clock steps.
	opened atomic.Pointer[time.Time]

	// table.mu guards these.
	record  *pb.Record    // nil until the ID is stored
	staged  *pb.Record    // being stored
	written chan struct{} // while the record is decided; closed when its markers are written
	unsaved bool          // the stored record does not show that the markers are written
}

// openFor returns the monotonic time since the last transaction began, or 0.
func (e *entry) openFor() time.Duration {
	if opened := e.opened.Load(); opened != nil {
		return time.Since(*opened)
	}
	return 0
}

// table holds the transactional IDs of a data group. It is safe for concurrent use.
type table struct {
	mu       sync.Mutex
	entries  map[key]*entry
	active   map[*entry]struct{}              // unfinished, staged or unsaved
	groups   map[groupKey]map[*entry]struct{} // the entries whose record names each consumer group
	accounts *account.Ledger
	memory   *account.Charges // charges each entry's record to its tenant, or its staged record if it has one
}

// newTable returns an empty table. Its memory is charged to the tenants until ctx ends.
func newTable(ctx context.Context, accounts *account.Ledger) *table {
	return &table{
		entries:  make(map[key]*entry),
		active:   make(map[*entry]struct{}),
		groups:   make(map[groupKey]map[*entry]struct{}),
		accounts: accounts,
		memory:   accounts.Until(ctx, account.Transactions),
	}
}

// acquire waits for the turn to change an ID, which need not exist. The caller must call release.
func (t *table) acquire(ctx context.Context, k key) (*entry, error) {
	for {
		t.mu.Lock()
		e := t.entries[k]
		if e == nil {
			e = &entry{key: k, turn: make(chan struct{}, 1)}
			e.turn <- struct{}{}
			t.entries[k] = e
			t.mu.Unlock()
			return e, nil
		}
		t.mu.Unlock()

		select {
		case e.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, kernel.Errorf(kernel.CodeUnavailable, Kind, k.id, "an earlier request is still running")
		}

		if r, _ := t.read(e); r != nil {
			return e, nil
		}
		<-e.turn // the previous holder removed the entry
	}
}

func (t *table) release(e *entry) {
	t.mu.Lock()
	if e.record == nil {
		delete(t.entries, e.key)
	}
	t.mu.Unlock()
	<-e.turn
}

// read returns an entry's record, and if it is decided, a channel that is closed on its completion.
func (t *table) read(e *entry) (*pb.Record, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return e.record, e.written
}

// find returns the record of an ID, or nil.
func (t *table) find(k key) *pb.Record {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.entries[k]; e != nil {
		return e.record
	}
	return nil
}

// recordBytes estimates the memory of an ID with a record, or returns 0 if that is nil. A decoded
// record is larger than its encoding.
func recordBytes(k key, r *pb.Record) int64 {
	if r == nil {
		return 0
	}
	return int64(idBytes + len(k.id) + 2*proto.Size(r))
}

// count charges a record, which may be nil, to its tenant n times. The caller holds mu.
func (t *table) count(k key, r *pb.Record, n int64) { t.memory.Add(k.tenant.name, n*recordBytes(k, r)) }

// stage sets the record that is about to be stored for an entry, so that Pending reports its offsets. It returns an
// error if the record exceeds a limit. The caller must call settle, also after an error.
func (t *table) stage(e *entry, next *pb.Record) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	var refusal error
	if e.record == nil || next.State == pb.State_ONGOING { // a transaction can always end
		refusal = t.accounts.Of(e.key.tenant.name).Admit(account.Transactions,
			recordBytes(e.key, next)-recordBytes(e.key, e.record))
	}
	t.count(e.key, e.record, -1)
	t.count(e.key, next, 1)
	e.staged = next
	t.active[e] = struct{}{}

	switch {
	case next.State != pb.State_ONGOING && account.IsShortage(refusal): // a new ID; CodeLimit would end its producer
		return kernel.Errorf(kernel.CodePressure, Kind, e.key.id, "%v", refusal)
	case next.State != pb.State_ONGOING:
		return refusal
	case proto.Size(next) > maxRecordBytes:
		return kernel.Errorf(kernel.CodeTooLarge, Kind, e.key.id, "the partitions and offsets of the transaction exceed %s",
			humanize.IBytes(maxRecordBytes))
	case refusal != nil && e.record.GetState() != pb.State_ONGOING:
		// No transaction is open, so the producer could not abort it. It has to repeat the request.
		return kernel.Errorf(kernel.CodePressure, Kind, e.key.id, "%v", refusal)
	case refusal != nil: // unlike CodeLimit, this lets the producer abort and go on
		return kernel.Errorf(kernel.CodeTooLarge, Kind, e.key.id, "%v", refusal)
	}
	return nil
}

// settle makes the staged record current if it was stored, and drops it otherwise.
func (t *table) settle(e *entry, stored bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := e.staged
	e.staged = nil
	t.count(e.key, next, -1)
	t.count(e.key, e.record, 1)
	if stored {
		t.set(e, next, false)
	} else {
		t.set(e, e.record, e.unsaved)
	}
}

// replace sets the record of an entry that has no staged one. A nil record removes the ID.
func (t *table) replace(e *entry, r *pb.Record, unsaved bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.set(e, r, unsaved)
}

// set is replace for a caller that holds mu.
func (t *table) set(e *entry, r *pb.Record, unsaved bool) {
	t.count(e.key, e.record, -1)
	t.count(e.key, r, 1)
	t.index(e, r)
	if r.GetState() == pb.State_ONGOING && (e.record.GetState() != pb.State_ONGOING || e.record.Number != r.Number) {
		age := max(kernel.Now().Sub(time.UnixMilli(r.Started)), 0) // an earlier leader may have begun it
		e.opened.Store(new(time.Now().Add(-age)))
	}
	e.record = r
	e.unsaved = unsaved

	switch {
	case decided(r) && e.written == nil:
		e.written = make(chan struct{})
	case !decided(r) && e.written != nil:
		close(e.written)
		e.written = nil
	}

	if unfinished(r) || unsaved {
		t.active[e] = struct{}{}
	} else {
		delete(t.active, e)
	}
}

// eachActive calls fn for the active entries, under mu.
func (t *table) eachActive(fn func(*entry)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for e := range t.active {
		fn(e)
	}
}

// each calls fn for the stored entries, under mu.
func (t *table) each(fn func(*entry)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.entries {
		if e.record != nil {
			fn(e)
		}
	}
}

func (t *table) len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.entries)
}
