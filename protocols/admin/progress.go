package admin

import (
	"fmt"
	"net/http"
	"time"
)

// ProgressHeader reports the progress of a long request. If a request sets it to any
// value, the server sends interim 102 responses in which it has the value "done/total".
const ProgressHeader = "X-Progress"

// progressEvery is the minimum interval between interim responses.
const progressEvery = 250 * time.Millisecond

// progressReporter returns a function that sends interim responses if r asked for them.
// It must be called from the handler's goroutine, after the body has been read and before
// the final response.
func progressReporter(w http.ResponseWriter, r *http.Request) func(done, total int64) {
	wanted, last := r.Header.Get(ProgressHeader) != "" && r.ProtoAtLeast(1, 1), time.Now()
	return func(done, total int64) {
		if !wanted || time.Since(last) < progressEvery {
			return
		}
		last = time.Now()
		w.Header().Set(ProgressHeader, fmt.Sprintf("%d/%d", done, total))
		w.WriteHeader(http.StatusProcessing)
		w.Header().Del(ProgressHeader)
	}
}
