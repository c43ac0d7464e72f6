package users

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// Denial describes an operation that a user's permissions do not allow.
type Denial struct {
	By         audit.Actor
	Tenant     string
	Client     string // client ID, if any
	Permission string // the one that is missing, such as "write"
	Kind, Name string // of the resource
	Reason     string // may be empty
}

// In each denialInterval, a DenialLog writes at most denialsPerUser different denials for each of
// denialUsers users. The limit is per user so that one client cannot hide the denials of others.
const (
	denialInterval = time.Minute
	denialUsers    = 50
	denialsPerUser = 10
)

// DenialLog logs denials at a limited rate. It is safe for concurrent use.
type DenialLog struct {
	log  zerolog.Logger
	seed maphash.Seed

	mu     sync.Mutex
	since  time.Time           // start of the current interval
	logged map[uint64][]uint64 // by the hash of a user, the hashes of its denials in the interval
}

// NewDenialLog returns a DenialLog that writes warnings to log.
func NewDenialLog(log zerolog.Logger) *DenialLog {
	return &DenialLog{log: log, seed: maphash.MakeSeed(), logged: make(map[uint64][]uint64)}
}

// Write logs a denial of a client's request, unless it repeats a recent one or exceeds the limits.
func (l *DenialLog) Write(d Denial) {
	if !l.Admit(&d) {
		return
	}
	e := l.log.Warn().Str("protocol", string(d.By.Protocol)).Str("user", d.By.User).Str("vhost", shownName(d.Tenant))
	if d.By.Peer != nil {
		e = e.Stringer("peer", d.By.Peer)
	}
	if d.Client != "" {
		e = e.Str("client", shownName(d.Client))
	}
	if d.Reason != "" {
		e = e.Str("reason", shownName(d.Reason))
	}
	e.Str("permission", d.Permission).Str("kind", d.Kind).Str("name", shownName(d.Name)).
		Msg("permission denied; the operation is refused")
}

// Admit applies the limits of Write to a denial that the caller logs in its own words.
func (l *DenialLog) Admit(d *Denial) bool {
	user := maphash.String(l.seed, d.By.User)
	what := maphash.Comparable(l.seed, [...]string{d.Tenant, string(d.By.Protocol), d.Permission, d.Kind, d.Name})
	l.mu.Lock()
	defer l.mu.Unlock()

	if time.Since(l.since) >= denialInterval {
		l.since = time.Now()
		clear(l.logged)
	}
	logged, known := l.logged[user]
	if (!known && len(l.logged) == denialUsers) || len(logged) == denialsPerUser || slices.Contains(logged, what) {
		return false
	}
	l.logged[user] = append(logged, what)
	return true
}
