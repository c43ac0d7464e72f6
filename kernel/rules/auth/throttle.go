package auth

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"math"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// ThrottleLimits configure how failed logins slow down later ones. A zero field takes the default in parentheses.
type ThrottleLimits struct {
	// MaxDelay is the longest delay before a login is checked (5 s).
	MaxDelay time.Duration
	// Floor is the minimum duration of a refusal (1 s), which hides its cause.
	Floor time.Duration
	// Forget is how long a failure counts after the last one (5 min).
	Forget time.Duration
	// Entries is how many failing users and credentials are remembered, of each
	// kind (65,536).
	Entries int
}

func (l ThrottleLimits) withDefaults() ThrottleLimits {
	l.MaxDelay = cmp.Or(l.MaxDelay, 5*time.Second)
	l.Floor = cmp.Or(l.Floor, time.Second)
	l.Forget = cmp.Or(l.Forget, 5*time.Minute)
	l.Entries = cmp.Or(l.Entries, 65_536)
	return l
}

const (
	// After freeOfPair guesses at a user from one address, the delay is firstDelay, and then doubles.
	freeOfPair = 2
	firstDelay = 250 * time.Millisecond
	// delayedOfPair limits how many attempts of a user from one address can wait out that delay at the same time.
	delayedOfPair = 4
	// After freeOfUser guesses at a user from anywhere, the delay is userDelay. It is fixed, so that an
	// attacker cannot lock the user out.
	freeOfUser = 20
	userDelay  = 250 * time.Millisecond
	// knownLife is how long a successful login and wrong credentials are remembered, at least.
	knownLife = 24 * time.Hour
)

// ThrottleStats holds the counters of a Throttle since its creation.
type ThrottleStats struct {
	Failed  atomic.Uint64 // logins with wrong credentials
	Delayed atomic.Uint64 // logins that were delayed by earlier failures
	Refused atomic.Uint64 // logins refused without a check
	Waiting atomic.Int64  // logins that are currently delayed or queued
}

// pair is a user at a client address.
type pair struct {
	user string
	addr netip.Addr
}

// record is the history of a pair or a user, guarded by Throttle.mu.
type record struct {
	failures int
	last     time.Time // last failure

	delays, checks gate // only of a pair
}

// Throttle slows the guessing of one user's password. It is safe for concurrent use.
//
// An address is not a client: a NAT or a load balancer puts a whole fleet behind one. A failed login
// therefore affects only later logins of the same user. Addresses share the capacity for checks by Turns.
//
// A guess is a failed login with credentials that have not failed from that address before. A device
// that retries an old password therefore makes one guess, however long it goes on. Guesses count per
// user and address, and slightly per user, so that an attacker elsewhere cannot lock a user out. A user
// who has logged in from an address is known there, and is not affected by guesses from elsewhere.
//
// An attempt first waits out the delay that earlier guesses have caused, and is then checked. Both stages admit only a
// few attempts of a pair (a user and an address) at once, so concurrent guesses are hardly faster than sequential ones.
// The other attempts wait. The listeners bound their number.
type Throttle struct {
	limits ThrottleLimits
	stats  ThrottleStats
	key    [32]byte // random, so that the digests in the field wrong reveal no password

	mu    sync.Mutex
	pairs generations[pair, *record]
	users generations[string, *record]
	known generations[pair, struct{}]
	wrong generations[digest, struct{}] // credentials with the address that they failed from
}

// NewThrottle returns a Throttle that remembers nothing yet.
func NewThrottle(l ThrottleLimits) *Throttle {
	l = l.withDefaults()
	t := &Throttle{limits: l}
	_, _ = rand.Read(t.key[:]) // never fails

	t.pairs.init(l.Entries, l.Forget)
	t.users.init(l.Entries, l.Forget)
	t.known.init(l.Entries, knownLife)
	t.wrong.init(l.Entries, knownLife)
	return t
}

// Stats returns the counters, which may be read at any time.
func (t *Throttle) Stats() *ThrottleStats { return &t.stats }

// Attempt is one login in progress. Exactly one of Succeed, Cancel and Fail is called, once.
type Attempt struct {
	t           *Throttle
	pair        pair
	own         *record
	credentials digest    // zero if a repetition cannot be recognized
	repeated    bool      // its credentials have failed before, so it is no guess and skips own.checks
	delayedAt   time.Time // start of the first delay
	checkedAt   time.Time // start of the check
}

// Begin waits until a login may be checked. It returns CodeLimit, which tells the client to try again,
// if too many guesses at the user from that address wait. Any other error is ctx's, or ErrAbandoned.
//
// secret lists what the outcome depends on besides the user's name, such as the password and the stored
// hash. Without it, every failure counts as a guess.
func (t *Throttle) Begin(ctx context.Context, user string, remote net.Addr, secret ...string) (*Attempt, error) {
	a := &Attempt{t: t, pair: pair{addr: ClientAddr(remote)}}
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

	a.own = touch(&t.pairs, a.pair, t.limits.Forget)
	if err := a.admit(ctx); err != nil {
		return nil, err
	}

	a.checkedAt = time.Now()
	return a, nil
}

// admit serves the delay and enters the gate of the check. Throttle.mu is held, and released while
// waiting. Meanwhile the delay may grow, or another attempt may fail with the same credentials.
func (a *Attempt) admit(ctx context.Context) (err error) {
	var served time.Duration
	if a.userIsAttacked() && !a.hasFailedBefore() {
		served = min(userDelay, a.t.limits.MaxDelay)
		a.beginDelay()
		if err := a.sleep(ctx, served); err != nil {
			return err
		}
	}

	for !a.hasFailedBefore() {
		if a.delay() > served {
			if served, err = a.serveDelay(ctx, served); err != nil {
				return err
			}
			continue
		}

		if err := a.own.checks.enter(ctx, &a.t.mu, a.own.checkLimit); err != nil {
			return err
		}
		if a.delay() <= served && !a.hasFailedBefore() {
			return nil
		}
		a.own.checks.leave(a.own.checkLimit)
	}

	a.repeated = true
	return nil
}

// serveDelay waits for the part of the delay beyond served, and returns the new total. An attempt that cannot enter the
// gate of the delay within twice MaxDelay is refused. The attempts ahead of it are then all guesses, because a valid
// login would have reset the delay.
func (a *Attempt) serveDelay(ctx context.Context, served time.Duration) (time.Duration, error) {
	t := a.t
	a.beginDelay()

	patience, cancel := context.WithDeadline(ctx, a.delayedAt.Add(2*t.limits.MaxDelay))
	defer cancel()
	limit := func() int { return delayedOfPair }
	if err := a.own.delays.enter(patience, &t.mu, limit); err != nil {
		if errors.Is(err, ErrAbandoned) || ctx.Err() != nil {
			return 0, cmp.Or(ctx.Err(), err)
		}
		t.stats.Refused.Add(1)
		return 0, kernel.Errorf(kernel.CodeLimit, "user", a.pair.user,
			"too many failed logins of this user from this address; try again later")
	}
	defer a.own.delays.leave(limit)

	delay := a.delay()
	if delay <= served || a.hasFailedBefore() {
		return served, nil
	}
	return delay, a.sleep(ctx, delay-served)
}

func (a *Attempt) beginDelay() {
	if a.delayedAt.IsZero() {
		a.delayedAt = time.Now()
		a.t.stats.Delayed.Add(1)
	}
}

// sleep releases Throttle.mu for d, or until ctx ends.
func (a *Attempt) sleep(ctx context.Context, d time.Duration) error {
	a.t.mu.Unlock()
	defer a.t.mu.Lock()

	wakeup.Sleep(ctx, d)
	return ctx.Err()
}

// checkLimit lets a user at one address run as many checks at once as free failures remain, and then
// one at a time, so that each sees the earlier results.
func (r *record) checkLimit() int { return max(1, freeOfPair+1-r.failures) }

// hasFailedBefore reports whether the attempt's credentials have failed from its address.
func (a *Attempt) hasFailedBefore() bool {
	_, failed := a.t.wrong.get(a.credentials, time.Now())
	return failed
}

// userIsAttacked reports whether the attempt must serve userDelay.
func (a *Attempt) userIsAttacked() bool {
	now := time.Now()
	_, known := a.t.known.get(a.pair, now)
	r, guessed := a.t.users.get(a.pair.user, now)
	return !known && guessed && r.failures > freeOfUser && now.Sub(r.last) <= a.t.limits.Forget
}

// delay returns the current delay of the attempt's pair.
func (a *Attempt) delay() time.Duration {
	doublings := a.own.failures - freeOfPair - 1
	if doublings < 0 {
		return 0
	}
	return time.Duration(min(float64(a.t.limits.MaxDelay), float64(firstDelay)*math.Exp2(float64(doublings))))
}

// touch returns the record of a key, and creates it if necessary. It resets the record's failures if the last one is
// older than forget.
func touch[K comparable](g *generations[K, *record], key K, forget time.Duration) *record {
	now := time.Now()
	r, ok := g.get(key, now)
	if !ok {
		r = &record{}
		g.put(key, r, now)
	} else if now.Sub(r.last) > forget {
		r.failures = 0
	}
	return r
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

	a.own.failures = 0
	t.wrong.remove(a.credentials)
	t.known.put(a.pair, struct{}{}, time.Now())
	a.leave()
}

// Cancel ends an attempt without a result.
func (a *Attempt) Cancel() {
	a.t.mu.Lock()
	defer a.t.mu.Unlock()
	a.leave()
}

// Fail records a failure, and waits for the minimum refusal time or until ctx ends. It delays no other
// login meanwhile.
func (a *Attempt) Fail(ctx context.Context) {
	t := a.t
	t.stats.Failed.Add(1)

	t.mu.Lock()
	if !a.repeated && !a.hasFailedBefore() {
		a.countGuess(time.Now())
	}
	a.leave() // the next attempt sees the updated counts
	t.mu.Unlock()

	wakeup.Sleep(ctx, t.limits.Floor-time.Since(a.checkedAt))
}

// leave ends the check. Throttle.mu is held.
func (a *Attempt) leave() {
	if !a.repeated {
		a.own.checks.leave(a.own.checkLimit)
	}
}

// countGuess counts a failure of new credentials. Throttle.mu is held.
func (a *Attempt) countGuess(now time.Time) {
	t := a.t
	if a.credentials != (digest{}) {
		t.wrong.put(a.credentials, struct{}{}, now)
	}

	a.own.count(now)
	t.pairs.put(a.pair, a.own, now)
	if a.pair.user != "" {
		touch(&t.users, a.pair.user, t.limits.Forget).count(now)
	}
}

// count counts a failure. Throttle.mu is held.
func (r *record) count(now time.Time) {
	r.failures++
	r.last = now
}

// ClientAddr returns the address under which logins are throttled and take turns: the /64 for IPv6, and
// the zero value for all that are not IP addresses.
func ClientAddr(remote net.Addr) netip.Addr {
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
