package forward

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/mutants"
	"github.com/trivium-mq/trivium/integration/slow"
)

// TestEdgeHistoriesCatch checks that the histories detect each mutant within 400 seeds. A
// history that hangs counts: without epochs two clients take over a session forever.
func TestEdgeHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestEdgeHistories",
		Env:     []string{"TRIVIUM_HISTORIES=400", "TRIVIUM_SEED=1", "TRIVIUM_PATIENCE=20"},
		Finding: `seed \d+: .*|TRIVIUM_SEED=\d+ hangs`,
	}, "confirm-on-broken-link", "credit-twice", "exclusive-rejoins", "lost-acks", "no-session-epoch")
}
