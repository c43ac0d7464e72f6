package forward

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// TestResultsAreKeptFromTheLastStream: a client leaves and comes back, and its stream breaks just
// before the time is over for which its results were to be kept the first time.
func TestResultsAreKeptFromTheLastStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(nil, zerolog.Nop())
		s.results["client"] = &results{}
		ends := func(broken bool) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.keepResults("client", broken)
		}
		keptAfter := func(d time.Duration) bool {
			<-time.After(d)
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.results["client"] != nil
		}
		ends(false)
		if !keptAfter(leftTime - time.Second) {
			t.Fatal("they are not kept for who has left")
		}
		ends(true)
		if !keptAfter(2 * time.Second) {
			t.Error("they are forgotten two seconds after the stream broke")
		}
		if keptAfter(keepTime) {
			t.Error("they are kept for ever")
		}
	})
}
