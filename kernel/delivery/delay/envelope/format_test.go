package envelope

import (
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/record"
)

func TestEnvelopeOfAScheduledMessageIsReadBack(t *testing.T) {
	want := Envelope{Kind: ToQueue, Due: 1500, Keys: []string{"q"}, Created: 3, Purges: 4, Forward: true, ID: kernel.DedupID{5}}
	held, _ := want.Wrap(&kernel.Record{}, 1000)

	var batch record.Builder
	batch.Append(held)
	var it record.Iter
	if err := it.Reset(batch.Bytes(), nil); err != nil || !it.Next() {
		t.Fatalf("failed to read the record: %v", err)
	}

	if got, ok := Read(it.View()); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("envelope: got %+v (valid: %v), want %+v", got, ok, want)
	}
}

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
