package admin

import (
	"testing"

	"github.com/rs/zerolog"
)

func TestEveryOperationHasAHandler(t *testing.T) {
	if missing := NewServer(Config{Log: zerolog.Nop()}).router.Unhandled(); len(missing) > 0 {
		t.Errorf("operations without a handler in routes.go: got %q, want none", missing)
	}
}
