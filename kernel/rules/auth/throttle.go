package auth

import (
	"context"
	"crypto/rand"
	"math"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// ThrottleLimits say how failed logins slow down further ones. Zero fields have
// the defaults named.
type ThrottleLimits struct {
	// MaxDelay is the longest delay before a login is checked (5 s).
	MaxDelay time.Duration
	// Floor is the minimum duration of a refusal (1 s), which hides its cause.
	Floor time.Duration
	// Forget is how long a failure counts after the last one (5 min).
	Forget time.Duration
	// BanAfter is the number of failures after which an address is refused for BanTime
	// (defaults 100 and 1 min; negative disables bans).
	BanAfter int
	BanTime  time.Duration
	// Entries is how many failing users, addresses and credentials are remembered, of each
	// kind (65,536).
	Entries int
}

func (l ThrottleLimits) withDefaults() ThrottleLimits {
	set := func(v *int, d int) {
		if *v == 0 {
			*v = d
		}
	}
	last := func(v *time.Duration, d time.Duration) {
		if *v <= 0 {
			*v = d
		}
	}
	last(&l.MaxDelay, 5*time.Second)
	last(&l.Floor, time.Second)
	last(&l.Forget, 5*time.Minute)
	last(&l.BanTime, time.Minute)
	set(&l.BanAfter, 100)
	set(&l.Entries, 65_536)
	return l
}

// The number of free failures and the first delay, which then doubles.
const (
	freeOfPair   = 2
	freeOfClient = 20
	perDoubling  = 8 // failures of an address
	freeOfUser   = 20
	firstDelay   = 250 * time.Millisecond
	userDelay    = 250 * time.Millisecond // fixed, so that an attacker cannot lock the user out
)

const (
	// delayedOfPair and delayedOfClient limit the attempts that serve their delay at once, per user
	// and address, and per address. checksOfClient limits the concurrent checks of an address.
	delayedOfPair   = 4
	delayedOfClient = 64
	checksOfClient  = 4
	// queueTimeout is how long a login may queue in addition to its delay. Clients give up earlier.
	queueTimeout = 2 * time.Minute
	// knownLife is how long a successful login and wrong credentials are remembered, at least.
	knownLife = 24 * time.Hour
)

// ThrottleStats count since the start.
type ThrottleStats struct {
	Failed  atomic.Uint64 // logins with wrong credentials
	Delayed atomic.Uint64 // logins that were delayed by earlier failures
	Refused atomic.Uint64 // logins refused without a check
	Bans    atomic.Uint64 // addresses banned
	Waiting atomic.Int64  // logins that are currently delayed or queued
}

// origin is the key for counting failures: a user and address, an address alone, or a
// user alone.
type origin struct {
	user string
	addr netip.Addr
}

// record is an origin's login history, guarded by Throttle.mu.
type record struct {
	failures int
	last     time.Time // last failure
	banned   time.Time // end of the ban

	delays, checks gate
}

// Throttle slows password guessing. It is safe for concurrent use.
//
// A guess is a failed login with credentials that have not failed from that address before. A device
// that retries an old password therefore makes one guess, however long it goes on. Guesses count per
// user and address, per address, and slightly per user, so that an attacker elsewhere cannot lock a
// user out. A user who has logged in from an address is known there, and is not affected by others
// behind the same proxy. Each such user also cancels one guess of the address.
//
// An attempt first serves the delay that earlier guesses have caused, and is then checked. Both stages
// admit only a few attempts of an origin at once, so concurrent guesses are hardly faster than
// sequential ones. The others wait. The listeners bound their number.
type Throttle struct {
	limits ThrottleLimits
	stats  ThrottleStats
	key    [32]byte // random, so that wrong reveals no password

	mu                    sync.Mutex
	pairs, clients, users generations[origin, *record]
	known                 generations[origin, struct{}]
	wrong                 generations[digest, struct{}] // credentials with the address that they failed from
}

// NewThrottle returns a Throttle that remembers nothing yet.
func NewThrottle(l ThrottleLimits) *Throttle {
	l = l.withDefaults()
	t := &Throttle{limits: l}
	_, _ = rand.Read(t.key[:]) // never fails

	t.pairs.init(l.Entries, l.Forget)
	t.clients.init(l.Entries, l.Forget)
	t.users.init(l.Entries, l.Forget)
	t.known.init(l.Entries, knownLife)
	t.wrong.init(l.Entries, knownLife)
	return t
}

// Stats returns the counters, which may be read at any time.
func (t *Throttle) Stats() *ThrottleStats { return &t.stats }

// Timeout returns how long a login may wait before it is refused.
func (t *Throttle) Timeout() time.Duration { return t.limits.MaxDelay + queueTimeout }

// Attempt is one login in progress. Exactly one of Succeed, Cancel and Fail is called, once.
type Attempt struct {
	t           *Throttle
	pair        origin
	own, client *record
	credentials digest // zero if a repetition cannot be recognized
	known       bool
	repeated    bool
	inClient    bool      // it has a place in a gate of client
	delayedAt   time.Time // start of the first delay
	checkedAt   time.Time // start of the check
}

// Begin waits until a login may be checked. It returns CodeLimit, which tells the client to try again,
// if the address is banned or too many guesses wait. Any other error is ctx's.
//
// secret lists what the outcome depends on besides the user's name, such as the password and the stored
// hash. Without it, every failure counts as a guess.
func (t *Throttle) Begin(ctx context.Context, user string, remote net.Addr, secret ...string) (*Attempt, error) {
	a := &Attempt{t: t, pair: origin{addr: clientAddr(remote)}}
	if len(secret) > 0 {
		a.credentials = keyedDigest(t.key[:], append([]string{a.pair.addr.String(), user}, secret...)...)
	}
	if len(user) <= kernel.MaxName { // a longer one is not a valid name
		a.pair.user = strings.Clone(user) // it may be a part of a much longer string
	}

	t.stats.Waiting.Add(1)
	defer t.stats.Waiting.Add(-1)
	t.mu.Lock()
	defer t.mu.Unlock()

	now := time.Now()
	a.own = t.touch(&t.pairs, a.pair, now)
	a.client = t.touch(&t.clients, origin{addr: a.pair.addr}, now)
	if err := a.admit(ctx); err != nil {
		return nil, err
	}

	a.checkedAt = time.Now()
	return a, nil
}

// admit serves the delay and enters the gates of the check. Throttle.mu is held, and released while
// waiting. The delay may grow meanwhile.
func (a *Attempt) admit(ctx context.Context) (err error) {
	var served time.Duration
	for {
		switch {
		case a.banned():
			return a.refuse()
		case a.delay() > served:
			if served, err = a.serveDelay(ctx, served); err != nil {
				return err
			}
			continue
		}

		if err := a.enter(ctx, a.checkStage()); err != nil {
			return err
		}
		if !a.banned() && a.delay() <= served {
			return nil
		}
		a.leave(a.checkStage())
	}
}

// serveDelay waits for the part of the delay beyond served, and returns the new total. An attempt that
// finds no place for two of the longest delays is refused: a valid login would have shortened them.
func (a *Attempt) serveDelay(ctx context.Context, served time.Duration) (time.Duration, error) {
	t := a.t
	if a.delayedAt.IsZero() {
		a.delayedAt = time.Now()
		t.stats.Delayed.Add(1)
	}

	patience, cancel := context.WithDeadline(ctx, a.delayedAt.Add(2*t.limits.MaxDelay))
	defer cancel()
	if a.enter(patience, a.delayStage()) != nil {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return 0, a.refuse()
	}
	defer a.leave(a.delayStage())

	delay := a.delay()
	if delay <= served || a.banned() {
		return served, nil
	}

	t.mu.Unlock()
	defer t.mu.Lock()
	kernel.Sleep(ctx, delay-served)
	return delay, ctx.Err()
}

// stage is the two gates through which an attempt passes to a delay or a check.
type stage struct {
	own, client           *gate
	ownLimit, clientLimit func() int
}

func (a *Attempt) delayStage() stage {
	return stage{&a.own.delays, &a.client.delays, func() int { return delayedOfPair }, func() int { return delayedOfClient }}
}

// checkStage lets a user at one address run as many checks at once as free failures remain, and then
// one at a time, so that each sees the earlier results.
func (a *Attempt) checkStage() stage {
	ownLimit := func() int { return max(1, freeOfPair+1-a.own.failures) }
	return stage{&a.own.checks, &a.client.checks, ownLimit, func() int { return checksOfClient }}
}

// enter waits for the gates of a stage. A known user skips that of the address.
func (a *Attempt) enter(ctx context.Context, s stage) error {
	if err := s.own.enter(ctx, &a.t.mu, s.ownLimit); err != nil {
		return err
	}

	a.recall()
	a.inClient = !a.known
	if !a.inClient {
		return nil
	}

	err := s.client.enter(ctx, &a.t.mu, s.clientLimit)
	if err != nil {
		s.own.leave(s.ownLimit)
	}
	return err
}

func (a *Attempt) leave(s stage) {
	s.own.leave(s.ownLimit)
	if a.inClient {
		s.client.leave(s.clientLimit)
	}
}

// recall updates what earlier logins say about the attempt.
func (a *Attempt) recall() {
	now := time.Now()
	_, a.known = a.t.known.get(a.pair, now)
	_, a.repeated = a.t.wrong.get(a.credentials, now)
}

// delay returns the attempt's current delay.
func (a *Attempt) delay() time.Duration {
	t := a.t
	a.recall()
	if a.repeated {
		return 0
	}

	delay := t.backoff(a.own.failures - freeOfPair)
	if a.known {
		return delay
	}

	delay = max(delay, t.backoff((a.client.failures-freeOfClient+perDoubling-1)/perDoubling))
	if r := t.find(&t.users, origin{user: a.pair.user}, time.Now()); r != nil && r.failures > freeOfUser {
		delay = max(delay, min(userDelay, t.limits.MaxDelay))
	}
	return delay
}

// touch returns the record of an origin, made if there is none.
func (t *Throttle) touch(g *generations[origin, *record], s origin, now time.Time) *record {
	r, ok := g.get(s, now)
	if !ok {
		r = &record{}
		g.put(s, r, now)
	} else if now.Sub(r.last) > t.limits.Forget {
		r.failures = 0
	}
	return r
}

// find returns an origin's recent history, or nil.
func (t *Throttle) find(g *generations[origin, *record], s origin, now time.Time) *record {
	r, ok := g.get(s, now)
	if !ok || now.Sub(r.last) > t.limits.Forget {
		return nil
	}
	return r
}

func (a *Attempt) banned() bool {
	a.recall()
	return !a.known && time.Now().Before(a.client.banned)
}

func (a *Attempt) refuse() error {
	a.t.stats.Refused.Add(1)
	return kernel.Errorf(kernel.CodeLimit, "user", a.pair.user, "too many failed logins from this address; try again later")
}

// backoff returns the delay for the nth failure after the free ones.
func (t *Throttle) backoff(n int) time.Duration {
	if n <= 0 {
		return 0
	}
	return time.Duration(min(float64(t.limits.MaxDelay), float64(firstDelay)*math.Exp2(float64(n-1))))
}

// Repeated reports whether the same credentials have failed from this address before.
func (a *Attempt) Repeated() bool { return a.repeated }

// CheckedFrom makes ThrottleLimits.Floor count from t, for a check that had to queue.
func (a *Attempt) CheckedFrom(t time.Time) { a.checkedAt = t }

// Succeed records a successful login.
func (a *Attempt) Succeed() {
	t := a.t
	t.mu.Lock()
	defer t.mu.Unlock()

	a.recall()
	a.own.failures = 0
	t.wrong.remove(a.credentials)
	if !a.known {
		t.known.put(a.pair, struct{}{}, time.Now())
		a.client.failures = max(a.client.failures-1, 0)
	}
	a.leave(a.checkStage())
}

// Cancel ends an attempt without a result.
func (a *Attempt) Cancel() {
	a.t.mu.Lock()
	defer a.t.mu.Unlock()
	a.leave(a.checkStage())
}

// Fail records a failure, and waits for the minimum refusal time or until ctx ends. It delays no other
// login meanwhile. banned reports that the address is now banned.
func (a *Attempt) Fail(ctx context.Context) (banned bool) {
	t := a.t
	t.stats.Failed.Add(1)

	t.mu.Lock()
	a.recall()
	if !a.repeated {
		banned = a.countGuess(time.Now())
	}
	a.leave(a.checkStage()) // the next attempt sees the updated counts
	t.mu.Unlock()

	kernel.Sleep(ctx, t.limits.Floor-time.Since(a.checkedAt))
	return banned
}

// countGuess reports whether the guess has caused a ban. Throttle.mu is held.
func (a *Attempt) countGuess(now time.Time) (banned bool) {
	t := a.t
	if a.credentials != (digest{}) {
		t.wrong.put(a.credentials, struct{}{}, now)
	}

	a.own.count(now)
	t.pairs.put(a.pair, a.own, now)
	if a.pair.user != "" {
		t.touch(&t.users, origin{user: a.pair.user}, now).count(now)
	}
	if a.known { // a known user's failures do not count against the address
		return false
	}

	r := a.client
	r.count(now)
	t.clients.put(origin{addr: a.pair.addr}, r, now)
	if t.limits.BanAfter <= 0 || r.failures < t.limits.BanAfter {
		return false
	}

	r.failures = t.limits.BanAfter * 3 / 4
	r.banned = now.Add(t.limits.BanTime)
	t.stats.Bans.Add(1)
	return true
}

// count counts a failure. Throttle.mu is held.
func (r *record) count(now time.Time) {
	r.failures++
	r.last = now
}

// clientAddr returns the throttling key of an address: the /64 for IPv6, and one shared
// key for non-IP addresses.
func clientAddr(remote net.Addr) netip.Addr {
	if remote == nil {
		return netip.Addr{}
	}

	var addr netip.Addr
	if tcp, ok := remote.(*net.TCPAddr); ok {
		addr, _ = netip.AddrFromSlice(tcp.IP)
	} else if ap, err := netip.ParseAddrPort(remote.String()); err == nil {
		addr = ap.Addr()
	}

	addr = addr.Unmap()
	if addr.Is6() {
		p, _ := addr.WithZone("").Prefix(64)
		return p.Addr()
	}
	return addr
}
