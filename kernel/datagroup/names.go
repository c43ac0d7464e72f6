package datagroup

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
)

// AppendNames appends the encoding in which names are sent to a leader. Each name is a varint followed by the name's
// bytes. The varint is twice the length, plus 1 if InboxName.Plain is set.
func AppendNames(dst []byte, names []kernel.InboxName) []byte {
	for _, n := range names {
		head := uint64(len(n.Name)) << 1
		if n.Plain {
			head |= 1
		}
		dst = append(binary.AppendUvarint(dst, head), n.Name...)
	}
	return dst
}

// DecodeNames undoes AppendNames. The result does not alias b. Errors: CodeCorrupt.
func DecodeNames(b []byte) (names []kernel.InboxName, err error) {
	for len(b) > 0 {
		head, n := binary.Uvarint(b)
		if n <= 0 || head>>1 > uint64(len(b)-n) {
			return nil, kernel.NewError(kernel.CodeCorrupt, "failed to decode the topic names of a forwarded message")
		}
		end := n + int(head>>1)
		names = append(names, kernel.InboxName{Name: string(b[n:end]), Plain: head&1 != 0})
		b = b[end:]
	}
	return names, nil
}
