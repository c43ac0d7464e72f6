package listener

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
)

// TestTunnel checks that a tunneled connection reports its original peer and counts
// against this node's limits until it is closed.
func TestTunnel(t *testing.T) {
	budget, open := NewBudget(1), &atomic.Int64{}
	r := Tunnel{Budgets: []*Budget{budget}, Addresses: NewAddresses(1), Open: open}
	encoded, err := Peer{Remote: "192.0.2.9:5", Local: "192.0.2.1:5671", Secure: true, Rebindable: true, User: "anna", Node: "2-a"}.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	p, err := ReadPeer(encoded)
	if err != nil {
		t.Fatal(err)
	}
	a, b := net.Pipe()
	defer b.Close()
	c, err := r.Admit(a, p)
	if err != nil {
		t.Fatal(err)
	}
	user, shown := PeerUser(c)
	if c.RemoteAddr().String() != "192.0.2.9:5" || c.LocalAddr().String() != "192.0.2.1:5671" || !Secure(c) || !Rebindable(c) || user != "anna" || !shown || Via(c) != "2-a" {
		t.Errorf("%v -> %v, secure %v, named %v, user %q %v, via %q", c.RemoteAddr(), c.LocalAddr(), Secure(c), Rebindable(c), user, shown, Via(c))
	}
	x, _ := net.Pipe()
	if _, err := r.Admit(x, p); !errors.Is(err, ErrBudget) {
		t.Errorf("over the budget: got %v, want ErrBudget", err)
	}
	budget.limit = 9
	if _, err := r.Admit(x, p); !errors.Is(err, ErrAddressBudget) || budget.Open() != 1 {
		t.Errorf("second unauthenticated connection: got %v with %d open, want ErrAddressBudget with 1", err, budget.Open())
	}
	Authenticated(c)
	second, err := r.Admit(x, p)
	if err != nil || open.Load() != 2 {
		t.Fatalf("after the first login: got %v with %d open, want success with 2", err, open.Load())
	}
	for range 2 {
		_ = second.Close()
		_ = c.Close()
	}
	if budget.Open() != 0 || open.Load() != 0 {
		t.Errorf("after close: budget counts %d and %d are open, want 0", budget.Open(), open.Load())
	}
	if _, err := r.Admit(a, Peer{Remote: "nonsense", Local: "192.0.2.1:1"}); err == nil || budget.Open() != 0 {
		t.Errorf("invalid address: got %v, want an error and no open connection", err)
	}
}
