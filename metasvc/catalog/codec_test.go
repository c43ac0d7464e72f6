package catalog

import (
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// TestTransientExchange checks that a non-durable exchange survives encoding.
func TestTransientExchange(t *testing.T) {
	for _, args := range [][]kernel.Argument{nil, {{Name: kernel.ArgAlternate, Value: "other"}}} {
		op := PutExchange{kernel.Exchange{Tenant: "/", Name: "x", Type: kernel.Fanout, AutoDelete: true, Arguments: args}}
		b := op.append([]byte{byte(op.kind())})
		if got, err := readOp(&codec.Reader{B: b}); err != nil || !reflect.DeepEqual(got, op) {
			t.Errorf("round trip = %+v, %v; want %+v", got, err, op)
		}
	}
}
