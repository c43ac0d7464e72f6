package envelope

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/version"
)

func TestFormatOfDelayedMessages(t *testing.T) {
	formats.Golden(t, "delayed", func(version.Number) map[string][]byte {
		e := Envelope{
			Leave:    1,
			Due:      2,
			Exchange: "x",
			Created:  3,
			Keys: []string{"k",
				"cc"},
			TTL:        4,
			Owner:      kernel.NewOwner("u"),
			Client:     "c",
			DeadLetter: true,
			Authors:    []kernel.Owner{kernel.NewOwner("a")},
			Denied:     5,
			Origin:     Origin{Due: 6, Level: 7, Offset: 8},
			Logged:     []string{"l"},
		}
		return map[string][]byte{Header: e.Encode()}
	})
}
