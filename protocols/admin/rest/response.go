package rest

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strconv"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// failer is a response that may report a failure, such as a health check.
type failer interface{ Failed() bool }

// Respond sends a value of the operation's response type. Only raw handlers call it.
func (q *Request) Respond(response any) error {
	status, hasBody := q.statusOf(response)
	if !hasBody {
		writeStatus(q.w, status)
		return nil
	}

	columns := ""
	if q.Operation.Columns {
		columns = q.Options.Columns
	}
	body, err := NewRowEncoder(columns).Encode(response)
	if err != nil {
		return err
	}
	if err := q.ChargeResponse(int64(len(body))); err != nil {
		return err
	}

	writeEncoded(q.w, status, body)
	return nil
}

func (q *Request) statusOf(response any) (status int, hasBody bool) {
	declared := func(fallback int) int {
		if len(q.Operation.Statuses) > 0 {
			return q.Operation.Statuses[0]
		}
		return fallback
	}

	switch r := response.(type) {
	case api.NoContent:
		return declared(http.StatusNoContent), false
	case api.PutResult:
		if r.Created {
			return http.StatusCreated, false
		}
		return http.StatusNoContent, false
	case failer:
		if r.Failed() {
			return http.StatusServiceUnavailable, true
		}
	}

	if v := reflect.ValueOf(response); v.Kind() == reflect.Pointer && v.IsNil() {
		return http.StatusNoContent, false
	}
	return declared(http.StatusOK), true
}

// writeStatus sends a response without a body.
func writeStatus(w http.ResponseWriter, status int) {
	w.Header().Set("Cache-Control", "no-cache")
	w.WriteHeader(status)
}

// WriteJSON sends a short JSON response, which is not charged to the memory budget.
func WriteJSON(w http.ResponseWriter, status int, body any) {
	text, err := json.Marshal(body)
	if err != nil { // a bug in one of the response types
		status = http.StatusInternalServerError
		text = []byte(`{"error":"internal_error","reason":"failed to encode the response"}`)
	}
	writeEncoded(w, status, text)
}

func writeEncoded(w http.ResponseWriter, status int, text []byte) {
	SetJSONHeaders(w)
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(status)
	_, _ = w.Write(text) // the client has disconnected
}

// SetJSONHeaders sets the headers of a JSON response.
func SetJSONHeaders(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-cache")
	h.Set("X-Content-Type-Options", "nosniff")
}
