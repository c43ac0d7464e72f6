package users

import (
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/codec"
)

// TokenLifetime is how long a login token is valid.
const TokenLifetime = 12 * time.Hour

// Token is a login to the web console. Tokens are signed with a key that all nodes share
// and are not stored, so logging in works on any node, without a leader or disk space.
// The signature covers the user's password hash: changing the password invalidates them.
type Token struct {
	User   string // for an external identity, its access.Subject, a NUL and its expiry in Unix milliseconds
	Issued int64  // Unix milliseconds
	ID     string // random
}

var errInvalidToken = &kernel.Error{Code: kernel.CodeAccessRefused, Detail: "the login has expired or is invalid"}

// IssueToken returns a signed token for u in two parts, both URL-safe. Neither part is
// valid without the other, and the second cannot be derived from the first.
func IssueToken(secret []byte, u *kernel.User, now time.Time) (token, proof string) {
	claims := codec.AppendString(codec.AppendInt(codec.AppendString(nil, u.Name), now.UnixMilli()), rand.Text())
	token = base64.RawURLEncoding.EncodeToString(claims)
	first, second := signToken(secret, token, u)
	return token + "." + first, second
}

// VerifyToken checks both parts of a token, its age, and that its user may come from the client's address. It does
// not check Revocations. Errors: CodeAccessRefused.
func VerifyToken(
	secret []byte,
	token, proof string,
	mayCome func(user string) bool,
	now time.Time,
	find func(name string) (*kernel.User, bool),
) (Token, *kernel.User, error) {
	text, signature, _ := strings.Cut(token, ".")
	claims, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return Token{}, nil, errInvalidToken
	}

	r := codec.Reader{B: claims}
	t := Token{User: r.String(), Issued: r.Int(), ID: r.String()}
	if r.Done() != nil || now.Sub(time.UnixMilli(t.Issued)) > TokenLifetime || !mayCome(t.User) {
		return Token{}, nil, errInvalidToken
	}

	u, ok := find(t.User)
	if !ok {
		return Token{}, nil, errInvalidToken
	}

	first, second := signToken(secret, text, u)
	if !hmac.Equal([]byte(signature+"."+proof), []byte(first+"."+second)) {
		return Token{}, nil, errInvalidToken
	}
	return t, u, nil
}

// signToken returns the two halves of a token's signature.
func signToken(secret []byte, claims string, u *kernel.User) (first, second string) {
	// The secret also derives the SCRAM salts of unknown users, which anyone can request,
	// so tokens need a separate key.
	key, _ := hkdf.Key(sha256.New, secret, nil, "trivium console token", sha256.Size) // fails only for oversized keys
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(claims + "\x00" + auth.Credential(u)))
	sum := mac.Sum(nil)
	return base64.RawURLEncoding.EncodeToString(sum[:len(sum)/2]), base64.RawURLEncoding.EncodeToString(sum[len(sum)/2:])
}

const (
	revocationsVersion = 1
	// maxRevoked is the number of tokens that Revocations lists individually.
	maxRevoked = 64
)

// Revocations records which unexpired tokens of one user were logged out. Its size is
// bounded: beyond maxRevoked tokens, all of the user's older tokens are revoked instead.
type Revocations struct {
	upTo   int64   // tokens issued at or before this time are revoked
	tokens []Token // without User
}

// Check returns CodeAccessRefused if t was revoked.
func (rs *Revocations) Check(t Token) error {
	if t.Issued <= rs.upTo || slices.ContainsFunc(rs.tokens, func(o Token) bool { return o.ID == t.ID }) {
		return errInvalidToken
	}
	return nil
}

// Add revokes t and forgets tokens that have expired.
func (rs *Revocations) Add(t Token, now time.Time) {
	rs.tokens = slices.DeleteFunc(rs.tokens, func(o Token) bool { return now.Sub(time.UnixMilli(o.Issued)) > TokenLifetime })
	if len(rs.tokens) >= maxRevoked {
		rs.upTo, rs.tokens = max(rs.upTo, rs.tokens[0].Issued), rs.tokens[1:]
	}
	rs.tokens = append(rs.tokens, t)
}

// Append appends the encoding of rs: a version byte, upTo, a count, and the issue time
// and ID of each token.
func (rs *Revocations) Append(b []byte) []byte {
	b = codec.AppendUint(codec.AppendInt(append(b, revocationsVersion), rs.upTo), uint64(len(rs.tokens)))
	for _, t := range rs.tokens {
		b = codec.AppendString(codec.AppendInt(b, t.Issued), t.ID)
	}
	return b
}

// ReadRevocations decodes the output of Append. Empty input means no revocations.
func ReadRevocations(b []byte) (rs Revocations, err error) {
	if len(b) == 0 {
		return rs, nil
	}

	r := codec.Reader{B: b}
	if r.Byte() != revocationsVersion {
		return rs, errors.New("revoked logins: unknown version")
	}

	rs.upTo = r.Int()
	for n := r.Count(); n > 0 && r.Err() == nil; n-- {
		rs.tokens = append(rs.tokens, Token{Issued: r.Int(), ID: r.String()})
	}

	if err := r.Done(); err != nil {
		return rs, fmt.Errorf("revoked logins: %w", err)
	}
	return rs, nil
}

// revocationsKey is the catalog key of a user's Revocations.
func revocationsKey(user string) string { return "logout/" + user }

const (
	// unverifiedLifetime replaces TokenLifetime for an external identity whose grant does not expire,
	// because its authenticator is not asked again.
	unverifiedLifetime = time.Hour
	// maxToken is the longest token that fits in a cookie.
	maxToken = 3900
)

// IssueToken returns a login token for an account that has authenticated; see Token. The token of an external identity
// carries its grant and expires with that grant. Errors: CodeTooLarge.
func (m *Manager) IssueToken(a *Account) (token, proof string, err error) {
	now := m.cfg.Now()
	u := &a.User
	if g := a.Grant; g != nil {
		expires := g.Expires
		if expires.IsZero() {
			expires = now.Add(unverifiedLifetime)
		}
		u = &kernel.User{Name: fmt.Sprintf("%s\x00%d", access.Subject(a.Identity("")), expires.UnixMilli())}
	}

	token, proof = IssueToken(m.cfg.Secret, u, now)
	if len(token) > maxToken {
		return "", "", kernel.Errorf(kernel.CodeTooLarge, "user", a.Name,
			"the permissions of '%s' are too large for a console session; grant them through a role", a.Name)
	}
	return token, proof, nil
}

// VerifyToken returns the account of a login token. Errors: CodeAccessRefused, or CodeUnavailable
// if a node without a lease refuses the token.
func (m *Manager) VerifyToken(token, proof string, remote net.Addr) (Account, error) {
	_, a, _, err := m.verifyToken(m.cfg.View.State(), token, proof, remote)
	if err != nil && !m.current() {
		return Account{}, errNoLease
	}
	return a, err
}

// tokenAccount returns the account of a token whose signature is valid for u.
func (m *Manager) tokenAccount(u *kernel.User) (Account, error) {
	if !kernel.IsExternal(u.Name) {
		return m.localAccount(u), nil
	}
	last := strings.LastIndexByte(u.Name, 0)
	id := access.ParseSubject(u.Name[:max(last, 0)], "")
	expires, err := strconv.ParseInt(u.Name[last+1:], 10, 64)
	if err != nil || id.Grant == nil || m.cfg.Now().UnixMilli() >= expires || m.Directory().Revoked(id) {
		return Account{}, errInvalidToken
	}
	id.Grant.Expires = time.UnixMilli(expires)
	return m.AccountOf(id), nil
}

func (m *Manager) verifyToken(
	s *catalog.State,
	token, proof string,
	remote net.Addr,
) (t Token, a Account, revoked Revocations, err error) {
	mayCome := func(user string) bool { return m.logins.mayComeFrom(user, remote) }
	t, u, err := VerifyToken(m.cfg.Secret, token, proof, mayCome, m.cfg.Now(), func(name string) (*kernel.User, bool) {
		if kernel.IsExternal(name) {
			return &kernel.User{Name: name}, true
		}
		return s.User(name)
	})
	if err == nil {
		a, err = m.tokenAccount(u)
	}
	if err != nil {
		return t, Account{}, revoked, err
	}

	t.User = a.Name
	value, _ := s.Value(revocationsKey(t.User))
	if revoked, err = ReadRevocations(value); err == nil {
		err = revoked.Check(t)
	}
	if err != nil {
		return t, Account{}, revoked, err
	}
	return t, a, revoked, nil
}

// revokeTimeout bounds a logout.
const revokeTimeout = 10 * time.Second

// RevokeToken invalidates a login token on all nodes. Errors: CodeAccessRefused (already
// invalid), CodeUnavailable, CodeUnknown.
func (m *Manager) RevokeToken(ctx context.Context, token, proof string, remote net.Addr) error {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	return m.update(ctx, func(tx *controller.Tx) error {
		t, _, revoked, err := m.verifyToken(tx.State, token, proof, remote)
		if err != nil {
			return err
		}
		revoked.Add(t, m.cfg.Now())
		tx.Add(catalog.PutValue{Key: revocationsKey(t.User), Value: revoked.Append(nil)})
		return nil
	})
}
