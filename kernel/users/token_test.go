package users

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

func TestVerifyToken(t *testing.T) {
	type attempt struct {
		secret, token, proof string
		user                 *kernel.User
		remote               net.IP
		age                  time.Duration
	}
	now := time.Now()
	guest := &kernel.User{Name: "guest", Password: kernel.PasswordHash{Hash: "a"}}
	token, proof := IssueToken([]byte("s"), guest, now)
	other, _ := IssueToken([]byte("s"), guest, now)
	claims, _, _ := strings.Cut(other, ".")
	_, signature, _ := strings.Cut(token, ".")
	for name, change := range map[string]func(*attempt){
		"valid":            func(*attempt) {},
		"other cluster":    func(a *attempt) { a.secret = "t" },
		"no proof":         func(a *attempt) { a.proof = "" },
		"other token":      func(a *attempt) { a.token = other },
		"replaced claims":  func(a *attempt) { a.token = claims + "." + signature },
		"malformed":        func(a *attempt) { a.token = "AAAA.!" },
		"expired":          func(a *attempt) { a.age = TokenLifetime + time.Second },
		"deleted user":     func(a *attempt) { a.user = nil },
		"changed password": func(a *attempt) { a.user = &kernel.User{Name: "guest", Password: kernel.PasswordHash{Hash: "b"}} },
		"remote guest":     func(a *attempt) { a.remote = net.IPv4(192, 0, 2, 1) },
	} {
		a := attempt{"s", token, proof, guest, net.IPv4(127, 0, 0, 1), time.Hour}
		change(&a)
		_, _, err := VerifyToken([]byte(a.secret), a.token, a.proof, &net.TCPAddr{IP: a.remote}, now.Add(a.age),
			func(string) (*kernel.User, bool) { return a.user, a.user != nil })
		if want := name == "valid"; (err == nil) != want {
			t.Errorf("%s: got error %v, want accepted=%v", name, err, want)
		}
	}
}

// Revoked tokens stay revoked after the list overflows, and newer ones stay valid.
func TestRevocationsAreBounded(t *testing.T) {
	now := time.Now()
	token := func(n int) Token { return Token{Issued: now.UnixMilli() + int64(n), ID: strconv.Itoa(n)} }
	var v Revocations
	for n := range 3 * maxRevoked {
		v.Add(token(n), now)
	}
	v, err := ReadRevocations(v.Append(nil))
	if err != nil || len(v.tokens) != maxRevoked {
		t.Fatalf("decoded revocations: got %d tokens, error %v; want %d", len(v.tokens), err, maxRevoked)
	}
	for n := range 3*maxRevoked + 1 {
		if got, want := v.Check(token(n)) != nil, n < 3*maxRevoked; got != want {
			t.Errorf("token %d: got revoked=%v, want %v", n, got, want)
		}
	}
}
