package datagroup

import (
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

func TestDecodedAppendsReuseTheirHeaders(t *testing.T) {
	a, b := kernel.Header{Key: "first", Value: []byte("1")}, kernel.Header{Key: "second"}
	var d decodedAppend
	for _, headers := range [][]kernel.Header{{a}, {a, b}, {b, a, a}, {}, {b}, {{Key: b.Key, Value: []byte{}}}} {
		want := &kernel.Record{Key: []byte("k"), Value: []byte("v"), Timestamp: 7, Headers: headers}
		var msg datagrouppb.Append
		encodeAppend(&msg, &Append{Record: want})

		got, err := d.decode(&msg, nil)
		if err != nil || !reflect.DeepEqual(got.Record, want) {
			t.Fatalf("decoded %+v with the error %v, want the record %+v", got, err, want)
		}
		if n := testing.AllocsPerRun(10, func() { _, _ = d.decode(&msg, nil) }); n > 0 {
			t.Errorf("decoding the headers %v again took %v allocations, want 0", headers, n)
		}
	}
}
