package binaryheader

import (
	"bytes"
	"testing"
	"unicode/utf8"
)

func FuzzEncodedDataIsTextAndDecodes(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x08order_idI\x00\x00\x00\x80"))

	f.Fuzz(func(t *testing.T, data []byte) {
		value := Encode(nil, data)

		if value == nil || !utf8.Valid(value) {
			t.Errorf("value for %q: got %#v, want text that is not null", data, value)
		}
		if got := Decode(nil, value); got == nil || !bytes.Equal(got, data) {
			t.Errorf("decoded value: got %#v, want %#v", got, data)
		}
	})
}

func TestValueThatIsNotBase64HasNoData(t *testing.T) {
	if got := Decode(nil, []byte("AAAA\xff")); len(got) > 0 {
		t.Errorf("data: got %q, want none", got)
	}
}
