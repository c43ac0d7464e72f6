package auth

import (
	"context"
	"math"
	"net"
	"net/netip"
	"slices"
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
	// Waiting limits the delayed and queued logins (4,096). A quarter is kept for queued ones.
	// WaitingPerClient limits the delayed logins of one address (64).
	Waiting, WaitingPerClient int
	// Entries is how many failing users and addresses are remembered, of each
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
	set(&l.Waiting, 4096)
	set(&l.WaitingPerClient, 64)
	set(&l.Entries, 65_536)
	return l
}

// The number of free failures and the first delay, which then doubles.
const (
	freeOfPair   = 2
	freeOfClient = 20
	perDoubling  = 8 // failures of an address
	freeOfUser   = 20
	// delayedOfPair limits concurrently delayed attempts per user and address;
	// delayedOfKnown applies after a successful login from there.
	delayedOfPair  = 4
	delayedOfKnown = 8
	firstDelay     = 250 * time.Millisecond
	userDelay      = 250 * time.Millisecond // fixed, so that an attacker cannot lock the user out
	// queueTimeout is how long a login may queue in addition to its delay.
	queueTimeout = 25 * time.Second
	// knownLife is how long a successful login is remembered, at least.
	knownLife = 24 * time.Hour
)

// ThrottleStats count since the start.
type ThrottleStats struct {
	Failed  atomic.Uint64 // logins with wrong credentials
	Delayed atomic.Uint64 // logins that had to wait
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

	checks     int        // running checks in this queue
	queue      []*Attempt // attempts waiting for a check
	pairChecks int        // running checks of this user and address
	delayed    int        // delayed attempts of this user and address
	waiting    int        // attempts in Throttle.wait
}

// Throttle slows password guessing. Failures count per user and address, per address,
// and slightly per user, so that an attacker elsewhere cannot lock a user out. A user
// who logged in from an address before is unaffected by others behind the same proxy. It
// is safe for concurrent use.
type Throttle struct {
	limits ThrottleLimits
	stats  ThrottleStats

	mu                    sync.Mutex
	pairs, clients, users generations[*record]
	known                 generations[struct{}] // pairs that have logged in
	delayed, queued       int                   // attempts in wait, and in queue
	queues                map[*record]struct{}  // those that are not empty
}

// NewThrottle returns a Throttle that remembers nothing yet.
func NewThrottle(l ThrottleLimits) *Throttle {
	l = l.withDefaults()
	t := &Throttle{limits: l, queues: make(map[*record]struct{})}
	t.pairs.init(l.Entries, l.Forget)
	t.clients.init(l.Entries, l.Forget)
	t.users.init(l.Entries, l.Forget)
	t.known.init(l.Entries, knownLife)
	return t
}

// Stats returns the counters, which may be read at any time.
func (t *Throttle) Stats() *ThrottleStats { return &t.stats }

// Timeout returns how long a login may wait before it is refused.
func (t *Throttle) Timeout() time.Duration { return t.limits.MaxDelay + queueTimeout }

// Attempt is one login in progress. Exactly one of its methods is called, once.
type Attempt struct {
	t            *Throttle
	pair         origin
	own, client  *record
	queue        *record // the address's queue, or the user's own if known
	known        bool
	ready        chan struct{} // closed when the check may start, or displaced is set
	displaced    bool          // it has lost its place in the queue
	running      bool          // the check is running
	answerBefore time.Time     // a refusal is not sent before
}

// Begin waits for the delay from earlier failures and for one of the address's check
// slots. It returns CodeLimit if the address is banned or too many attempts wait, or
// ctx's error.
func (t *Throttle) Begin(ctx context.Context, user string, remote net.Addr) (*Attempt, error) {
	now := time.Now()
	a := &Attempt{t: t, pair: origin{user, clientAddr(remote)}}
	if len(user) > kernel.MaxName {
		a.pair.user = "" // not a valid user name
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	a.own, a.client = t.touch(&t.pairs, a.pair, now), t.touch(&t.clients, origin{addr: a.pair.addr}, now)
	_, a.known = t.known.get(a.pair, now)
	a.queue = a.client
	if a.known {
		a.queue = a.own
	}

	waited, err := t.admit(ctx, a)
	if err != nil {
		return nil, err
	}
	a.answerBefore = now.Add(waited + t.limits.Floor)
	return a, nil
}

// admit waits for a slot and for the current delay. t.mu is held, and released while
// waiting.
func (t *Throttle) admit(ctx context.Context, a *Attempt) (waited time.Duration, err error) {
	for err == nil {
		if a.displaced || t.banned(a) {
			break
		}

		if delay := t.delay(a); delay > waited {
			a.release()
			if !t.mayDelay(a) {
				break
			}

			if waited == 0 {
				t.stats.Delayed.Add(1)
			}
			a.own.delayed++
			err = t.wait(ctx, a.queue, delay-waited)
			a.own.delayed--
			waited = delay
			continue
		}

		if a.running || t.take(a) {
			return waited, nil
		}
		if len(a.queue.queue) >= queued*t.limits.WaitingPerClient || !t.makeRoom(a.queue) {
			break
		}
		err = t.queue(ctx, a)
	}

	a.release()
	if err == nil {
		err = t.refuse(a.pair.user)
	}
	return 0, err
}

// delay returns an attempt's current delay.
func (t *Throttle) delay(a *Attempt) time.Duration {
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
func (t *Throttle) touch(g *generations[*record], s origin, now time.Time) *record {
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
func (t *Throttle) find(g *generations[*record], s origin, now time.Time) *record {
	r, ok := g.get(s, now)
	if !ok || now.Sub(r.last) > t.limits.Forget {
		return nil
	}
	return r
}

func (t *Throttle) banned(a *Attempt) bool {
	return !a.known && time.Now().Before(a.client.banned)
}

func (t *Throttle) refuse(user string) error {
	t.stats.Refused.Add(1)
	return kernel.Errorf(kernel.CodeLimit, "user", user, "too many failed logins from this address")
}

// backoff returns the delay for the nth failure after the free ones.
func (t *Throttle) backoff(n int) time.Duration {
	if n <= 0 {
		return 0
	}
	return time.Duration(min(float64(t.limits.MaxDelay), float64(firstDelay)*math.Exp2(float64(n-1))))
}

// full reports whether the global waiting limit is reached.
func (t *Throttle) full() bool { return t.delayed+t.queued >= t.limits.Waiting }

// mayDelay reports whether the per-user and per-address limits allow another delayed
// attempt.
func (t *Throttle) mayDelay(a *Attempt) bool {
	most := delayedOfPair
	if a.known {
		most = delayedOfKnown
	}
	return a.own.delayed < most && t.canWait(a)
}

// canWait reports whether the attempt may enter wait. t.mu must be held.
func (t *Throttle) canWait(a *Attempt) bool {
	return !t.full() && t.delayed < t.limits.Waiting-t.limits.Waiting/4 && a.queue.waiting < t.limits.WaitingPerClient
}

// wait takes a waiting slot, then sleeps with t.mu released. The caller checks canWait
// without releasing t.mu in between.
func (t *Throttle) wait(ctx context.Context, queue *record, d time.Duration) error {
	t.stats.Waiting.Add(1)
	t.delayed++
	queue.waiting++
	t.mu.Unlock()

	timer := time.NewTimer(d)
	defer timer.Stop()

	var err error
	select {
	case <-timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}

	t.mu.Lock()
	t.stats.Waiting.Add(-1)
	t.delayed--
	queue.waiting--
	return err
}

// Succeed records a successful login.
func (a *Attempt) Succeed() {
	t := a.t
	t.mu.Lock()
	defer t.mu.Unlock()
	a.own.failures = 0
	a.release()
	if !a.known {
		t.known.put(a.pair, struct{}{}, time.Now())
	}
}

// Cancel ends an attempt without a result.
func (a *Attempt) Cancel() {
	a.t.mu.Lock()
	defer a.t.mu.Unlock()
	a.release()
}

// Fail records a failure and waits for the minimum refusal time, unless ctx ends or too
// many wait. banned reports that the address is now banned.
func (a *Attempt) Fail(ctx context.Context) (banned bool) {
	t := a.t
	t.stats.Failed.Add(1)
	now := time.Now()

	t.mu.Lock()
	a.own.count(now)
	t.pairs.put(a.pair, a.own, now)
	if a.pair.user != "" {
		t.touch(&t.users, origin{user: a.pair.user}, now).count(now)
	}

	if r := a.client; !a.known { // a known user's failures do not count against the address
		r.count(now)
		t.clients.put(origin{addr: a.pair.addr}, r, now)
		if t.limits.BanAfter > 0 && r.failures >= t.limits.BanAfter {
			r.failures = t.limits.BanAfter * 3 / 4
			r.banned = now.Add(t.limits.BanTime)
			banned = true
			t.stats.Bans.Add(1)
		}
	}

	a.release() // the next attempt sees the updated counts
	if left := a.answerBefore.Sub(now); left > 0 && t.canWait(a) {
		_ = t.wait(ctx, a.queue, left) // the login has failed in any case
	}
	t.mu.Unlock()
	return banned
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

const (
	// maxChecks limits concurrent checks per address, or per user known at that address.
	maxChecks = 4
	// queued times ThrottleLimits.WaitingPerClient attempts wait for that at most.
	queued = 16
)

// take starts a check if the queue has a slot. A user at one address may run as many
// checks at once as free failures remain, and then one at a time, so that each sees the
// earlier results. Throttle.mu must be held.
func (t *Throttle) take(a *Attempt) bool {
	if a.queue.checks >= maxChecks || a.own.pairChecks >= max(1, freeOfPair+1-a.own.failures) {
		return false
	}
	a.queue.checks++
	a.own.pairChecks++
	a.running = true
	return true
}

// release frees the attempt's slot, if it has one. Throttle.mu must be held.
func (a *Attempt) release() {
	if !a.running {
		return
	}
	a.running = false
	a.queue.checks--
	a.own.pairChecks--
	a.t.next(a.client)
	a.t.next(a.own) // the user may have become known meanwhile
}

// next gives free slots to queued attempts.
func (t *Throttle) next(queue *record) {
	for i := 0; i < len(queue.queue) && queue.checks < maxChecks; {
		a := queue.queue[i]
		if !t.take(a) {
			i++
			continue
		}
		t.dequeue(queue, i)
		close(a.ready)
	}
}

func (t *Throttle) dequeue(r *record, i int) {
	r.queue = slices.Delete(r.queue, i, i+1)
	t.queued--
	if len(r.queue) == 0 {
		r.queue = nil
		delete(t.queues, r)
	}
}

// makeRoom reports whether another attempt may join a queue. At the limit for all queues it
// displaces the newest attempt of the queue with the highest weight, so that a flood from some
// addresses cannot keep the others out.
func (t *Throttle) makeRoom(own *record) bool {
	if !t.full() {
		return true
	}

	var heaviest *record
	highest := t.weight(own) + 1
	for r := range t.queues {
		if w := t.weight(r); w > highest {
			heaviest, highest = r, w
		}
	}
	if heaviest == nil {
		return false
	}

	last := len(heaviest.queue) - 1
	a := heaviest.queue[last]
	t.dequeue(heaviest, last)
	a.displaced = true
	close(a.ready)
	return true
}

// weight ranks a queue by its length, and above all others if its origin has recent failures.
func (t *Throttle) weight(r *record) int {
	if r.failures > 0 {
		return t.limits.Waiting + len(r.queue)
	}
	return len(r.queue)
}

// queue waits for a slot, releasing Throttle.mu meanwhile.
func (t *Throttle) queue(ctx context.Context, a *Attempt) error {
	a.ready = make(chan struct{})
	a.queue.queue = append(a.queue.queue, a)
	t.queues[a.queue] = struct{}{}
	t.queued++
	t.stats.Waiting.Add(1)
	t.mu.Unlock()

	var err error
	select {
	case <-a.ready:
	case <-ctx.Done():
		err = ctx.Err()
	}

	t.mu.Lock()
	t.stats.Waiting.Add(-1)
	if i := slices.Index(a.queue.queue, a); i >= 0 {
		t.dequeue(a.queue, i)
	}
	return err
}

// generations is a two-generation cache. An entry is evicted after one to two lifetimes
// without use, or when newer entries fill the cache.
type generations[V any] struct {
	now, before map[origin]V
	since       time.Time
	entries     int
	life        time.Duration
}

func (g *generations[V]) init(entries int, life time.Duration) {
	g.entries, g.life = max(entries/2, 1), life
	g.now, g.since = map[origin]V{}, time.Now()
}

func (g *generations[V]) get(s origin, now time.Time) (v V, ok bool) {
	g.rotate(now)
	if v, ok = g.now[s]; ok {
		return v, true
	}
	if v, ok = g.before[s]; ok {
		g.put(s, v, now)
	}
	return v, ok
}

func (g *generations[V]) put(s origin, v V, now time.Time) {
	if _, there := g.now[s]; !there && len(g.now) >= g.entries {
		g.before = g.now
		g.now = map[origin]V{}
		g.since = now
	}
	g.now[s] = v
}

func (g *generations[V]) rotate(now time.Time) {
	switch age := now.Sub(g.since); {
	case age >= 2*g.life:
		g.before = nil
		g.now = map[origin]V{}
		g.since = now
	case age >= g.life:
		g.before = g.now
		g.now = map[origin]V{}
		g.since = now
	}
}
