package account

import "testing"

func TestUnusedBufferTakesAnySize(t *testing.T) {
	b := (&Pool{Limit: 100}).Of(nil)
	if !b.TryAdd(500) || !b.Over() || b.TryAdd(1) {
		t.Errorf("got %d bytes in use, want 500 and then a refusal", b.Used())
	}

	b.Add(-460)
	if b.TryAdd(61) || !b.TryAdd(60) || b.Over() {
		t.Errorf("got %d bytes in use, want exactly the limit", b.Used())
	}

	var none *Buffer
	none.Add(5)
	if !none.TryAdd(1<<30) || none.Over() {
		t.Error("a nil Buffer enforced a limit")
	}
}
