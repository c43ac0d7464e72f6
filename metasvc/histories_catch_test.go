package metasvc

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// TestCatalogHistoriesCatch checks that the histories detect each mutant within 300 seeds.
func TestCatalogHistoriesCatch(t *testing.T) {
	slow.Skip(t)
	mutants.Check(t, mutants.Run{
		Test:    "TestCatalogHistories",
		Env:     []string{"TEST_HISTORIES=300", "TEST_SEED=1"},
		Finding: `(?s)--- FAIL: TestCatalogHistories.*?TEST_SEED=\d+`,
	}, "catalog-reply-before-commit", "catalog-reject-unknown", "catalog-foreign-reply",
		"catalog-apply-twice", "catalog-stale-restore", "no-fsync")
}
