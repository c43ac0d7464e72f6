package kernel

import (
	"testing"
)

// waker counts its wake-ups.
type waker struct{ woken int }

func (w *waker) Wake() { w.woken++ }

// TestPrefetchKeepsUnusedTurn checks that a consumer that could not use its turn is served
// first next time, without blocking others meanwhile.
func TestPrefetchKeepsUnusedTurn(t *testing.T) {
	p := NewSharedPrefetch(1)
	var a, b, c waker
	if n := p.Take(&a, 5); n != 1 {
		t.Fatalf("the first got %d", n)
	}

	p.Defer(&a)
	p.Return(&a, 1, false) // its records are not available yet
	if n := p.Take(&b, 1); n != 1 {
		t.Fatalf("who came meanwhile got %d", n)
	}

	p.Return(&b, 0, true)
	if n := p.Take(&c, 1); n != 0 {
		t.Fatalf("a third got %d", n)
	}
	if n := p.Take(&a, 5); n != 0 {
		t.Fatalf("with all units out the first got %d", n)
	}

	p.Put(1)
	if a.woken != 1 || b.woken != 0 || c.woken != 0 {
		t.Fatalf("woken: %d %d %d, want the first alone", a.woken, b.woken, c.woken)
	}
	if n := p.Take(&b, 1); n != 0 {
		t.Errorf("out of turn: %d", n)
	}
	if n := p.Take(&a, 1); n != 1 {
		t.Errorf("in its turn: %d", n)
	}

	p.Return(&a, 0, true)
	p.Put(1)
	if a.woken != 1 || b.woken != 1 {
		t.Errorf("woken then: %d %d, want the second", a.woken, b.woken)
	}
}
