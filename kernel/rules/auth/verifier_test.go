package auth

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// userWith returns a user with a bcrypt hash and, optionally, SCRAM keys.
func userWith(t testing.TB, password string, scram bool) *kernel.User {
	t.Helper()
	u := &kernel.User{Name: "u"}
	var err error
	u.Password, err = HashPassword(password)
	if err == nil && scram {
		u.Scram, err = ScramKeys(password)
	}
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func fill(t *Turns[netip.Addr]) { t.free = 0 }

func TestVerifier(t *testing.T) {
	for _, scram := range []bool{false, true} {
		u := userWith(t, "right", scram)
		v := NewVerifier()

		wantWrong := func(u *kernel.User, password string) {
			t.Helper()
			if got, _, err := v.Check(t.Context(), u, password, nil); got != Wrong || err != nil {
				t.Errorf("password %q of %v: got verdict %v and error %v, want Wrong", password, u, got, err)
			}
		}

		wantWrong(u, "wrong")
		wantWrong(u, "right\x00")
		var wg sync.WaitGroup
		for range 16 {
			wg.Go(func() {
				if got, _, err := v.Check(t.Context(), u, "right", nil); got != Right || err != nil {
					t.Errorf("the right password: got verdict %v and error %v", got, err)
				}
			})
		}

		wg.Wait()
		if len(v.right) != 1 {
			t.Errorf("%d checks are remembered, want 1", len(v.right))
		}
		wantWrong(u, "wrong")
		wantWrong(userWith(t, "other", scram), "right")
		wantWrong(nil, "right")
		wantWrong(&kernel.User{Name: "u"}, "right")
		wantWrong(&kernel.User{Name: "u"}, "")
	}
}

// Failures of all kinds wait for bcrypt's slots, and a valid login with a SCRAM key does not.
func TestOnlyFailuresAndImportedHashesWaitForBcrypt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := NewVerifier()
		fill(v.bcryptSlots)
		if got, _, err := v.Check(t.Context(), userWith(t, "right", true), "right", nil); got != Right || err != nil {
			t.Errorf("valid login with a SCRAM key: got verdict %v and error %v, want Right", got, err)
		}

		for name, tc := range map[string]struct {
			user *kernel.User
			want Verdict
		}{
			"unknown user":  {nil, Wrong},
			"SCRAM key":     {userWith(t, "right", true), Wrong},
			"RabbitMQ hash": {&kernel.User{Name: "u", Password: SaltedHash("right")}, Wrong},
			"bcrypt only":   {userWith(t, "right", false), Unchecked},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if got, _, err := v.Check(ctx, tc.user, "wrong", nil); got != tc.want || err == nil {
				t.Errorf("%s: got verdict %v and error %v, want %v and a timeout", name, got, err, tc.want)
			}
			cancel()
		}
	})
}

func BenchmarkFirstLogin(b *testing.B) {
	u := userWith(b, "right", true)
	for b.Loop() {
		if got, _, err := NewVerifier().Check(b.Context(), u, "right", nil); got != Right {
			b.Fatal(got, err)
		}
	}
}
