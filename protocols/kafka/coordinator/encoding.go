package coordinator

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
)

// Group metadata consists of unsigned varints and of byte strings with a length prefix.

func appendUint(b []byte, v uint64) []byte { return binary.AppendUvarint(b, v) }

func appendBytes[T string | []byte](b []byte, v T) []byte {
	return append(appendUint(b, uint64(len(v))), v...)
}

// reader decodes group metadata. After an error, its methods return zero values.
type reader struct {
	kbin.Reader
	err error
}

func newReader(b []byte) *reader { return &reader{Reader: kbin.Reader{Src: b}} }

func (r *reader) fail(problem string) {
	if r.err == nil {
		r.err = errors.New(problem)
	}
	r.Src = nil
}

func (r *reader) failed() bool { return r.err != nil || !r.Ok() }

// done returns the first error of the reader. Bytes that are left over are an error too.
func (r *reader) done() error {
	if len(r.Src) > 0 {
		r.fail("bytes left over")
	}
	return cmp.Or(r.err, r.Complete())
}

// upTo reads a number between 0 and limit.
func (r *reader) upTo(limit int) int {
	v := r.Uvarint()
	if int64(v) > int64(limit) {
		r.fail(fmt.Sprintf("%d exceeds %d", v, limit))
		return 0
	}
	return int(v)
}

// countOf reads a number of items, each of at least size bytes.
func (r *reader) countOf(size int) int { return r.upTo(len(r.Src) / size) }

// bytes reads a length and returns a copy of that many bytes.
func (r *reader) bytes() []byte { return slices.Clone(r.Span(r.countOf(1))) }
