package rest

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// interimRecorder records the progress header of each interim response.
type interimRecorder struct {
	*httptest.ResponseRecorder
	reports []string
}

func (r *interimRecorder) WriteHeader(status int) {
	if status == http.StatusProcessing {
		r.reports = append(r.reports, r.Header().Get(api.ProgressHeader))
	}
}

// Interim responses are rate-limited and go only to clients that ask, because many HTTP
// clients take them for the final response.
func TestProgressReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for header, want := range map[string][]string{"": nil, "true": {"2/4", "4/4"}} {
			w, r := &interimRecorder{ResponseRecorder: httptest.NewRecorder()}, httptest.NewRequest("POST", "/", nil)
			r.Header.Set(api.ProgressHeader, header)
			report := (&Request{w: w, r: r}).ProgressReporter()
			for i := range int64(4) {
				time.Sleep(progressEvery / 2)
				report(i+1, 4)
			}

			if !slices.Equal(w.reports, want) {
				t.Errorf("request header %q: got reports %v, want %v", header, w.reports, want)
			}
		}
	})
}
