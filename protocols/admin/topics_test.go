package admin

import (
	"net/http"
	"strings"
	"testing"
)

// A spread topic keeps its placement through an export and an import, even if a later policy names
// a data group for it.
func TestSpreadTopicDefinitions(t *testing.T) {
	from, to := start(t), start(t)
	from.mustSend(t, http.MethodPut, "topics/%2F/wide", `{"partitions":2,"placement":"spread"}`)
	from.mustSend(t, http.MethodPut, "policies/%2F/pin", `{"pattern":".*","definition":{"data-group":1}}`)
	_, definitions := get(t, from.url, "/api/definitions")
	to.mustSend(t, http.MethodPost, "definitions", definitions)
	if _, body := get(t, to.url, "/api/topics/%2F/wide"); !strings.Contains(body, `"placement":"spread"`) ||
		strings.Count(body, `"data_group":1`) != 3 {
		t.Errorf("imported topic = %s, want placement spread and a data group for each partition", body)
	}

	for _, c := range [][2]string{
		{"topics/%2F/wide", `{"partitions":2,"placement":"single"}`},
		{"topics/%2F/other", `{"placement":"everywhere"}`},
		{"topics/%2F/other", `{"placement":"spread"}`},
		{"queues/%2F/wide", `{"durable":true,"arguments":{"x-max-length":5}}`},
	} {
		if status, body := send(t, http.MethodPut, to.url+"/api/"+c[0], "guest", "guest",
			c[1]); status != http.StatusBadRequest || !strings.Contains(body, "placement") {
			t.Errorf("PUT %s %s: got %d %s, want 400 with the setting's name", c[0], c[1], status, body)
		}
	}
}
