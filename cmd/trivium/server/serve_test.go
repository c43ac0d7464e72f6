package server

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestShutdownThatHangsEndsAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan error)
		defer close(hang)
		var log strings.Builder
		start := time.Now()
		err := closeWithin(time.Minute, func(context.Context) error { return <-hang }, zerolog.New(&log))
		if took := time.Since(start); err == nil || took != time.Minute {
			t.Errorf("closeWithin returned %v after %v, want an error after a minute", err, took)
		}
		if !strings.Contains(log.String(), t.Name()) {
			t.Errorf("got the log %q, want the stack of the goroutine that hangs", log.String())
		}
	})
}
