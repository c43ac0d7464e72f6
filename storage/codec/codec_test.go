package codec

import (
	"errors"
	"testing"
)

func TestRoundTrip(t *testing.T) {
	b := AppendUint(nil, 1<<64-1)
	b = AppendInt(b, -5)
	b = AppendString(b, "text")
	b = AppendFlags(b, true, false, true)
	r := &Reader{B: b}
	if u, i, s := r.Uint(), r.Int(), r.String(); u != 1<<64-1 || i != -5 || s != "text" {
		t.Errorf("decoded %d, %d, %q; want MaxUint64, -5, text", u, i, s)
	}

	var x, y, z bool
	r.Flags(&x, &y, &z)
	if !x || y || !z {
		t.Errorf("flags = %v, %v, %v; want true, false, true", x, y, z)
	}

	if err := r.Done(); err != nil {
		t.Error(err)
	}
}

func TestHostile(t *testing.T) {
	for name, read := range map[string]func(*Reader){
		"string": func(r *Reader) { _ = r.String() },
		"count":  func(r *Reader) { r.Count() },
		"bytes":  func(r *Reader) { r.Bytes(1 << 30) },
	} {
		for _, b := range [][]byte{
			nil, {0xff}, {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f}, {200, 1}, {1, 1, 'x', 99},
		} {
			r := &Reader{B: b}
			read(r)
			if err := r.Done(); !errors.Is(err, ErrCorrupt) {
				t.Errorf("reading %s from %x: got %v, want ErrCorrupt", name, b, err)
			}
		}
	}
}
