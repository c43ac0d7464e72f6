package catalog

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// TestTransientExchange: it is read as it was written, and a version that takes it for a durable
// one writes the same bytes again.
func TestTransientExchange(t *testing.T) {
	for _, args := range [][]kernel.Argument{nil, {{Name: kernel.ArgAlternate, Value: "other"}}} {
		op := PutExchange{kernel.Exchange{Tenant: "/", Name: "x", Type: kernel.Fanout, AutoDelete: true, Arguments: args}}
		b := op.append([]byte{byte(op.kind())})
		if got, err := readOp(&codec.Reader{B: b}); err != nil || !reflect.DeepEqual(got, op) {
			t.Errorf("%+v, %v, want %+v", got, err, op)
		}
		r := &codec.Reader{B: b[1:]}
		earlier := PutExchange{readExchange(r)}
		earlier.Exchange.Arguments = r.Arguments()
		if again := earlier.append([]byte{byte(earlier.kind())}); !bytes.Equal(again, b) {
			t.Errorf("an earlier version writes %q of %q", again, b)
		}
	}
}
