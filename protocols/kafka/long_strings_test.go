package kafka

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestResponseWithAnOverlongStringIsTruncated(t *testing.T) {
	const earlier = "an earlier response"
	for _, version := range []int16{1, 12} {
		long := strings.Repeat("x", maxString+1)
		resp := &kmsg.MetadataResponse{Version: version, Topics: []kmsg.MetadataResponseTopic{{Topic: &long}, {Topic: new("next")}}}

		frame := appendResponse([]byte(earlier), 1, resp)

		got := kmsg.MetadataResponse{Version: version}
		body := frame[len(appendHeader([]byte(earlier), 1, resp.IsFlexible())):]
		if err := got.ReadFrom(body); err != nil || len(*got.Topics[0].Topic) != maxString || *got.Topics[1].Topic != "next" {
			t.Errorf("version %d: got %d topics and error %v, want a truncated name and then next", version, len(got.Topics), err)
		}
		if len(*resp.Topics[0].Topic) != maxString+1 {
			t.Errorf("version %d: encoding has changed the response, want it unchanged", version)
		}
	}
}
