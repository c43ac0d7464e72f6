package topology

import "testing"

func TestRevisionIncludesAChangeThatIsVisibleBeforeItIsRecorded(t *testing.T) {
	key := exchangeKey("/", "orders")
	visible := uint64(7)
	r := recentChanges{
		visible:   func() uint64 { return visible },
		revisions: map[objectKey]uint64{key: 3},
		watched:   7,
	}

	if got := r.revision(key); got != 3 {
		t.Errorf("revision with all changes recorded: got %d, want 3", got)
	}

	visible = 8
	if got := r.revision(key); got != 8 {
		t.Errorf("revision while change 8 is not yet recorded: got %d, want 8", got)
	}
}
