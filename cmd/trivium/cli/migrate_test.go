package cli

import (
	"strings"
	"testing"
)

func TestMigrationLeavesAutoDeleteQueues(t *testing.T) {
	m := &migration{force: true}
	state, err := m.decide(&sourceQueue{Name: "q", Durable: true, AutoDelete: true})
	if err != nil || !strings.HasPrefix(state.text, "left for --finish") {
		t.Errorf("an auto-delete queue: got %q and %v, want it left for --finish", state.text, err)
	}
}
