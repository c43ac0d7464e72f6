package client

import (
	"io"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/pubsub"
)

func TestPubSaysHowToReachASecureNode(t *testing.T) {
	for _, usesDefault := range []bool{true, false} {
		server := serverFlags{usesDefaultAddress: usesDefault}

		err := server.clientError(pubsub.DialError{Err: io.EOF})

		if got := strings.Contains(err.Error(), "profile set"); got != usesDefault {
			t.Errorf("advice in %q: got %v, want %v", err, got, usesDefault)
		}
	}
}
