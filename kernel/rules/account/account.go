// Package account charges a node's memory to the tenants that cause its use.
//
// Each tenant has an [Account] in the node's [Ledger]. An account may grow while it is within the
// tenant's quota, and holds at most four times the memory that is still free. This is the dynamic
// threshold of Choudhury and Hahne (IEEE/ACM Transactions on Networking 6(2), 1998): a tenant that is
// alone gets four fifths, the largest tenant is refused first, and the rest remains for smaller ones.
//
// Buffers are freed as data flows, so a connection that needs one waits instead of being refused: see [Budget] for
// input and fetches, and [Pool] and [Watch] for output.
//
// Charges are estimates. The ledger also learns the size of the heap, so memory that no account
// holds is not taken to be free.
package account

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
)

// Kind is a use of memory.
type Kind uint8

// The kinds.
const (
	Catalog       Kind = iota // queues, topics, exchanges, bindings, policies and shovels; the same on all nodes
	Connections               // and their channels
	Consumers                 // of share groups and logs
	Subscriptions             // MQTT sessions and their subscriptions
	Groups                    // Kafka groups and their members
	Producers                 // sequence numbers of idempotent producers
	Transactions              // transactional IDs, and open transactions of AMQP and Kafka
	Buffers                   // data that is being received or sent
	kinds
)

var kindNames = [kinds]string{
	"catalog", "connections", "consumers", "subscriptions", "groups", "producers", "transactions", "buffers",
}

// String returns the name of the kind in logs, metrics and the HTTP API.
func (k Kind) String() string { return kindNames[k] }

// drains reports whether a tenant needs memory of this kind to consume its backlog.
func (k Kind) drains() bool {
	return k == Connections || k == Consumers || k == Subscriptions || k == Groups || k == Buffers
}

// Account is the memory that one tenant holds on one node, in bytes. It is safe for concurrent use,
// and charges take no lock. A nil Account allows everything.
type Account struct {
	ledger  *Ledger
	tenant  string
	quota   atomic.Int64 // negative if there is none
	total   atomic.Int64
	held    [kinds]atomic.Int64
	refused atomic.Uint64
	parts   sync.Map // see perTenant
}

// SetQuota sets the tenant's quota from its limits.
func (a *Account) SetQuota(q kernel.Quotas) {
	limit, ok := q.Limit(kernel.QuotaMemory)
	if !ok {
		limit = kernel.Unlimited
	}
	a.quota.Store(limit)
}

// Add charges n bytes regardless of any limit. A negative n releases bytes.
func (a *Account) Add(k Kind, n int64) {
	if a == nil || n == 0 {
		return
	}
	a.held[k].Add(n)
	a.total.Add(n)
	a.ledger.total.Add(n)
}

// Held returns the bytes of one kind.
func (a *Account) Held(k Kind) int64 {
	if a == nil {
		return 0
	}
	return a.held[k].Load()
}

// unlimited is the room of a nil Account. It fits an int, also after small additions.
const unlimited = 1 << 30

// Room returns how many more bytes of a kind the account may hold. It is negative while the account
// holds too much.
func (a *Account) Room(k Kind) int64 {
	if a == nil {
		return unlimited
	}
	return min(a.nodeRoom(k), a.quotaRoom(k))
}

// nodeRoom returns the room that the node's free memory allows, ignoring the tenant's quota.
func (a *Account) nodeRoom(k Kind) int64 {
	l := a.ledger
	total := a.total.Load()
	room := (freeMultiple*l.free() - total) / (freeMultiple + 1)
	if k.drains() {
		total = a.held[k].Load()
	}
	return max(room, min(l.reserve()-total, l.capacity()-l.total.Load()))
}

// loginRoom is the memory for connections that no quota denies, so that a tenant that is over its
// quota can log in and delete something.
const loginRoom = 256 << 10

// quotaRoom returns the room that the tenant's quota allows, ignoring the node's free memory.
func (a *Account) quotaRoom(k Kind) int64 {
	quota := a.quota.Load()
	if quota < 0 {
		return a.ledger.capacity()
	}
	room := quota - a.total.Load()
	switch k {
	case Connections:
		return max(room, loginRoom-a.held[k].Load())
	case Consumers, Subscriptions, Groups, Buffers:
		return max(room, quota/reserveDivisor-a.held[k].Load())
	}
	return room
}

// Admit returns nil if n more bytes of a kind are allowed, or if n is not positive. Otherwise it
// counts and returns a refusal, whose code is CodeLimit. It charges nothing. The result depends on
// the node, so a replicated state machine must not use it.
func (a *Account) Admit(k Kind, n int64) error {
	if a == nil || n <= 0 || n <= a.Room(k) {
		return nil
	}
	return a.Refuse(k, n)
}

// Charge charges n bytes if Admit allows them, and otherwise returns the refusal. Concurrent calls can together exceed
// a limit by their own sizes.
func (a *Account) Charge(k Kind, n int64) error {
	if err := a.Admit(k, n); err != nil {
		return err
	}
	a.Add(k, n)
	return nil
}

// Refuse counts and returns the refusal of n bytes, for a caller that has compared them with Room.
func (a *Account) Refuse(k Kind, n int64) error {
	a.refused.Add(1)
	a.ledger.refused.Store(a)
	u := a.Usage()
	cause, reason := kernel.CauseNodeMemory, "the node has no more for it"
	if n > a.quotaRoom(k) {
		cause, reason = kernel.CauseMemoryQuota, "its quota is "+humanize.IBytes(uint64(max(u.Quota, 0)))
	}
	return &kernel.Error{
		Code:   kernel.CodeLimit,
		Cause:  cause,
		Detail: fmt.Sprintf("no memory for %s: %s, and %s (vhost limit %s)", k, u, reason, kernel.QuotaMemory),
	}
}

// IsRefusal reports whether err is a refusal of an account, on any node.
func IsRefusal(err error) bool {
	return IsShortage(err) || kernel.CauseOf(err) == kernel.CauseMemoryQuota
}

// IsShortage reports whether err is a refusal for lack of memory on a node, rather than for the tenant's quota.
func IsShortage(err error) bool { return kernel.CauseOf(err) == kernel.CauseNodeMemory }

// Usage is a snapshot of an account. Sizes are in bytes.
type Usage struct {
	Tenant  string
	Total   int64
	ByKind  [kinds]int64
	Quota   int64  // negative if there is none
	Refused uint64 // requests since the node started
}

// Usage returns a snapshot of the account, which must not be nil.
func (a *Account) Usage() Usage {
	u := Usage{Tenant: a.tenant, Quota: a.quota.Load(), Refused: a.refused.Load()}
	for k := range kinds {
		u.ByKind[k] = a.held[k].Load()
		u.Total += u.ByKind[k]
	}
	return u
}

// String names the tenant, its total, and the kind of which it holds the most.
func (u Usage) String() string {
	var most Kind
	for k := range kinds {
		if u.ByKind[k] > u.ByKind[most] {
			most = k
		}
	}
	return fmt.Sprintf("vhost '%.64s' holds %s, of which %s for %s",
		u.Tenant, humanize.IBytes(uint64(max(u.Total, 0))), humanize.IBytes(uint64(max(u.ByKind[most], 0))), most)
}
