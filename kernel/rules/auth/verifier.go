package auth

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// maxVerified is how many successful checks a Verifier remembers.
const maxVerified = 10_000

// Verdict is what is known about a password.
type Verdict int

// Values of Verdict.
const (
	Unchecked Verdict = iota
	Right
	Wrong
)

// Verifier checks passwords. It uses a user's SCRAM-SHA-256 key if there is one, which takes
// about a fiftieth of the time of bcrypt. That gives an attacker nothing: the key is stored in
// any case, and a SCRAM login tests a password against it.
//
// Successes are cached, so that one user's connections cost one check. Client addresses take turns at two sets of
// slots, one for SCRAM keys and one for slow hashes such as bcrypt. Each set has half as many slots as there are CPUs.
// A Verifier is safe for concurrent use; create it with NewVerifier.
type Verifier struct {
	key         [32]byte // random, so that the cache reveals no password
	scramSlots  *Turns[netip.Addr]
	bcryptSlots *Turns[netip.Addr]

	mu    sync.Mutex
	right map[account]digest
}

// account identifies a stored password.
type account struct{ user, hash string }

// digest is a keyed digest of credentials.
type digest [sha256.Size]byte

// NewVerifier returns a Verifier that remembers nothing yet.
func NewVerifier() *Verifier {
	n := max(runtime.GOMAXPROCS(0)/2, 1)
	v := &Verifier{scramSlots: NewTurns[netip.Addr](n), bcryptSlots: NewTurns[netip.Addr](n), right: make(map[account]digest)}
	_, _ = rand.Read(v.key[:]) // never fails
	return v
}

// Check compares the password of a client at remote with that of u, which is nil for an unknown user. Every failure derives a
// SCRAM key and then waits for its turn at bcrypt, whether or not it needs one. lastTurn is when that
// wait ended. If the caller answers a fixed time after it, the duration of a refusal reveals neither
// whether the user exists nor which hashes it has.
//
// Check returns ctx's error if ctx ends while it waits for a slot. The verdict is then Unchecked,
// or Wrong if the right password would not have had to wait.
func (v *Verifier) Check(
	ctx context.Context,
	u *kernel.User,
	password string,
	remote net.Addr,
) (verdict Verdict, lastTurn time.Time, err error) {
	lastTurn = time.Now()
	if u == nil {
		u = &kernel.User{}
	}
	_, onlyKeys := newestKey(u)
	slow := onlyKeys || isSlow(u.Password)
	if !slow && CheckPassword(u.Password, password) {
		return Right, lastTurn, nil
	}

	id := account{u.Name, Credential(u)}
	given := keyedDigest(v.key[:], id.user, id.hash, password)
	verdict = v.recall(id, given)
	if verdict == Right {
		return Right, lastTurn, nil
	}
	if !slow {
		verdict = Wrong
	}

	from := ClientAddr(remote)
	if err := v.scramSlots.Acquire(ctx, from); err != nil {
		return verdict, lastTurn, err
	}
	if byKey := v.checkKey(u, password); verdict == Unchecked {
		verdict = byKey
	}
	if verdict == Right {
		v.scramSlots.Reward(from)
	}
	v.scramSlots.Release()

	if verdict == Right {
		v.remember(id, given)
		return Right, lastTurn, nil
	}

	if err := v.bcryptSlots.Acquire(ctx, from); err != nil {
		return verdict, lastTurn, err
	}
	defer v.bcryptSlots.Release()
	lastTurn = time.Now()

	if verdict == Unchecked {
		verdict = v.recall(id, given) // another login may have verified it meanwhile
	}
	if verdict == Unchecked && CheckPassword(u.Password, password) {
		verdict = Right
	}
	if verdict != Right {
		return Wrong, lastTurn, nil
	}

	// The other logins from this address may still wait for a SCRAM slot.
	v.scramSlots.Reward(from)
	v.bcryptSlots.Reward(from)
	v.remember(id, given)
	return Right, lastTurn, nil
}

// CheckProof calls check, which verifies the SCRAM proof of a client at remote, when that address has its
// turn. It returns ctx's error if ctx ends before.
func (v *Verifier) CheckProof(ctx context.Context, remote net.Addr, check func() (valid bool)) error {
	from := ClientAddr(remote)
	if err := v.scramSlots.Acquire(ctx, from); err != nil {
		return err
	}
	defer v.scramSlots.Release()

	if check() {
		v.scramSlots.Reward(from)
	}
	return nil
}

// checkKey compares a password with the user's SCRAM-SHA-256 key, or with the newest key of a user without a hash. It
// derives a key even if the user has none, so that the duration reveals nothing.
func (v *Verifier) checkKey(u *kernel.User, password string) Verdict {
	stored, known := ScramKeyOf(u, u.Name, ScramSHA256, v.key[:])
	if key, ok := newestKey(u); ok {
		stored, known = key, true
	}

	derived, err := scramKey(stored.Mechanism, digestOf(stored.Mechanism), password, stored.Salt, stored.Iterations)
	switch {
	case err != nil || !known:
		return Unchecked
	case subtle.ConstantTimeCompare(derived.StoredKey, stored.StoredKey) != 1:
		return Wrong
	case password == "" || strings.HasSuffix(password, "\x00"):
		return Unchecked // HMAC pads its key with zeros, so the match may not be exact
	}
	return Right
}

func keyedDigest(key []byte, parts ...string) (d digest) {
	mac := hmac.New(sha256.New, key)
	for _, s := range parts {
		mac.Write(binary.LittleEndian.AppendUint64(nil, uint64(len(s))))
		mac.Write([]byte(s))
	}
	mac.Sum(d[:0])
	return d
}

// recall compares a digest with that of the account's verified password, if it is cached.
func (v *Verifier) recall(id account, given digest) Verdict {
	v.mu.Lock()
	defer v.mu.Unlock()
	right, ok := v.right[id]
	switch {
	case !ok:
		return Unchecked
	case hmac.Equal(right[:], given[:]):
		return Right
	}
	return Wrong
}

// remember caches a verified password, evicting an arbitrary one if the cache is full.
func (v *Verifier) remember(id account, right digest) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for old := range v.right {
		if len(v.right) < maxVerified {
			break
		}
		delete(v.right, old)
	}
	v.right[id] = right
}
