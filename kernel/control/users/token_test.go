package users_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

func TestVerifyToken(t *testing.T) {
	type attempt struct {
		secret, token, proof string
		user                 *kernel.User
		mayCome              bool
		age                  time.Duration
	}

	now := time.Now()
	guest := &kernel.User{Name: "guest", Password: kernel.PasswordHash{Hash: "a"}}
	token, proof := users.IssueToken([]byte("s"), guest, now)
	other, _ := users.IssueToken([]byte("s"), guest, now)
	claims, _, _ := strings.Cut(other, ".")
	_, signature, _ := strings.Cut(token, ".")
	for name, change := range map[string]func(*attempt){
		"valid":            func(*attempt) {},
		"other cluster":    func(a *attempt) { a.secret = "t" },
		"no proof":         func(a *attempt) { a.proof = "" },
		"other token":      func(a *attempt) { a.token = other },
		"replaced claims":  func(a *attempt) { a.token = claims + "." + signature },
		"malformed":        func(a *attempt) { a.token = "AAAA.!" },
		"expired":          func(a *attempt) { a.age = users.TokenLifetime + time.Second },
		"deleted user":     func(a *attempt) { a.user = nil },
		"changed password": func(a *attempt) { a.user = &kernel.User{Name: "guest", Password: kernel.PasswordHash{Hash: "b"}} },
		"refused address":  func(a *attempt) { a.mayCome = false },
	} {
		a := attempt{"s", token, proof, guest, true, time.Hour}
		change(&a)
		_, _, err := users.VerifyToken([]byte(a.secret), a.token, a.proof, func(string) bool { return a.mayCome }, now.Add(a.age),
			func(string) (*kernel.User, bool) { return a.user, a.user != nil })
		if want := name == "valid"; (err == nil) != want {
			t.Errorf("%s: got error %v, want accepted=%v", name, err, want)
		}
	}
}

// Revoked tokens stay revoked after the list overflows, and newer ones stay valid.
func TestRevocationsAreBounded(t *testing.T) {
	const listed = 64 // tokens that the list holds
	now := time.Now()
	token := func(n int) users.Token {
		return users.Token{Issued: now.UnixMilli() + int64(n), ID: fmt.Sprintf("%03d", n)}
	}
	var rs users.Revocations
	var fullSize int
	for n := range 3 * listed {
		rs.Add(token(n), now)
		if n == listed {
			fullSize = len(rs.Append(nil))
		}
	}

	encoded := rs.Append(nil)
	rs, err := users.ReadRevocations(encoded)
	if err != nil || len(encoded) != fullSize {
		t.Fatalf("encoded revocations: got %d bytes, error %v; want %d, as at the first overflow", len(encoded), err, fullSize)
	}

	for n := range 3*listed + 1 {
		if got, want := rs.Check(token(n)) != nil, n < 3*listed; got != want {
			t.Errorf("token %d: got revoked=%v, want %v", n, got, want)
		}
	}
}
