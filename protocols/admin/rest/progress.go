package rest

import (
	"fmt"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// progressEvery is the minimum interval between interim responses.
const progressEvery = 250 * time.Millisecond

// ProgressReporter returns a function that sends interim responses if the request asks for them.
// It must be called from the handler's goroutine, after the body has been read and before
// the final response.
func (q *Request) ProgressReporter() func(done, total int64) {
	w, r := q.w, q.r
	wanted, last := r.Header.Get(api.ProgressHeader) != "" && r.ProtoAtLeast(1, 1), time.Now()
	return func(done, total int64) {
		if !wanted || time.Since(last) < progressEvery {
			return
		}
		last = time.Now()
		w.Header().Set(api.ProgressHeader, fmt.Sprintf("%d/%d", done, total))
		w.WriteHeader(http.StatusProcessing)
		w.Header().Del(api.ProgressHeader)
	}
}
