package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The decoder allocates an array for the length that a request states, and a map for each structure with an unknown
// tag. One byte of a request can therefore become more than a hundred. For requests of up to maxPlainFrame, that
// worst case is reserved. Larger requests are walked first, and their elements counted.
const (
	// smallFrame is the largest request that is decoded without reserving memory.
	smallFrame = 64 << 10
	// decodedMemory limits the decoded size of the larger requests of one tenant; see decodingMemory.
	decodedMemory = 160 << 20

	// These estimate the bytes that a handler holds, with its response: for each byte of a request that is not walked,
	// and for each array element and tagged field of one that is.
	bytesPerByte    = 150
	bytesPerElement = 256
	bytesPerTag     = 512

	// maxGroupElements limits the array elements of a group request. The partitions of an OffsetCommit of
	// maxGroupFrame are fewer.
	maxGroupElements = 750_000
	// maxTags limits the tagged fields of a request that is walked.
	maxTags = 100_000
)

// decodedSize estimates the memory that handling a request takes, up to decodedMemory. It returns 0 for a request that
// needs no reservation, and an error for one that must not be decoded. rest is as for decode.
func decodedSize(h header, rest []byte) (int64, error) {
	limit := frameLimit(h.key)
	switch {
	case h.key != keyProduce && h.frameSize <= smallFrame:
		return 0, nil
	case limit == maxPlainFrame:
		return bytesPerByte * int64(h.frameSize), nil
	}

	w := requestWalker{Reader: kbin.Reader{Src: rest}, version: h.version, maxElements: maxGroupElements}
	copied := int64(h.frameSize) // names and metadata
	switch h.key {
	case keyProduce:
		copied = 0
		w.maxElements = maxProduceParts
		w.produce()
	case keyOffsetCommit:
		w.offsetCommit()
	case keyTxnOffsetCommit:
		w.txnOffsetCommit()
	case keyJoinGroup:
		w.joinGroup()
	case keySyncGroup:
		w.syncGroup()
	}

	switch name := apiName(h.key); {
	case w.elements > w.maxElements:
		return 0, fmt.Errorf("%w: %s with more than %d topics, partitions or other elements", errFrame, name, w.maxElements)
	case w.tags > maxTags:
		return 0, fmt.Errorf("%w: %s with more than %d tagged fields", errFrame, name, maxTags)
	case !w.Ok():
		return 0, fmt.Errorf("%w: %s of %d bytes", errFrame, name, h.frameSize)
	}
	return min(copied+w.elements*bytesPerElement+w.tags*bytesPerTag, decodedMemory), nil
}

// mayLeaveLargeReply reports whether a request that cannot be repeated may hold much memory until its response has been
// written. cost is its decodedSize.
func mayLeaveLargeReply(h header, cost int64) bool {
	switch {
	case onlyReads(h.key), h.key == keyJoinGroup, h.key == keySyncGroup: // see conn.answer and writer.writeGroupState
		return false
	case h.key == keyProduce:
		return cost > maxUnsent/2
	}
	return h.frameSize > smallFrame
}

// keptSize estimates the bytes that a request of size bytes holds from the return of its handler until its response, if
// the handler neither encodes the response nor charges for it.
func keptSize(req kmsg.Request, size int) int {
	switch req.(type) {
	case *kmsg.OffsetCommitRequest: // its response
		return 2 * size
	case *kmsg.ShareFetchRequest, *kmsg.ShareAcknowledgeRequest: // the decoded request
		return 20 * size
	}
	return 0
}

// requestWalker counts the array elements and tagged fields of a request without allocating.
type requestWalker struct {
	kbin.Reader
	version     int16
	flexible    bool
	maxElements int64

	elements, tags int64
}

// begin skips the tagged fields of the header, which a request has from the version firstFlexible on.
func (w *requestWalker) begin(firstFlexible int16) {
	w.flexible = w.version >= firstFlexible
	w.skipTags()
}

func (w *requestWalker) produce() {
	w.begin(9)
	w.skipString() // transactional ID
	w.Span(2 + 4)  // acks, timeout

	w.array(func() {
		w.skipTopic(13)
		w.array(func() {
			w.Int32() // partition
			w.skipBytes()
		})
	})
	w.skipTags()
}

func (w *requestWalker) offsetCommit() {
	w.begin(8)
	w.skipString() // group
	if w.version >= 1 {
		w.Int32()      // generation
		w.skipString() // member
	}
	if w.version >= 7 {
		w.skipString() // instance
	}
	if w.version >= 2 && w.version <= 4 {
		w.Int64() // retention time
	}

	w.array(func() {
		w.skipTopic(10)
		w.array(func() {
			w.Span(4 + 8) // partition, offset
			if w.version == 1 {
				w.Int64() // timestamp
			}
			if w.version >= 6 {
				w.Int32() // leader epoch
			}
			w.skipString() // metadata
		})
	})
	w.skipTags()
}

func (w *requestWalker) txnOffsetCommit() {
	w.begin(3)
	w.skipString() // transactional ID
	w.skipString() // group
	w.Span(8 + 2)  // producer ID and epoch
	if w.version >= 3 {
		w.Int32()      // generation
		w.skipString() // member
		w.skipString() // instance
	}

	w.array(func() {
		w.skipString() // topic
		w.array(func() {
			w.Span(4 + 8) // partition, offset
			if w.version >= 2 {
				w.Int32() // leader epoch
			}
			w.skipString() // metadata
		})
	})
	w.skipTags()
}

func (w *requestWalker) joinGroup() {
	w.begin(6)
	w.skipString() // group
	w.Int32()      // session timeout
	if w.version >= 1 {
		w.Int32() // rebalance timeout
	}
	w.skipString() // member
	if w.version >= 5 {
		w.skipString() // instance
	}
	w.skipString() // protocol type

	w.array(w.skipNamedBytes)
	if w.version >= 8 {
		w.skipString() // reason
	}
	w.skipTags()
}

func (w *requestWalker) syncGroup() {
	w.begin(4)
	w.skipString() // group
	w.Int32()      // generation
	w.skipString() // member
	if w.version >= 3 {
		w.skipString() // instance
	}
	if w.version >= 5 {
		w.skipString() // protocol type
		w.skipString() // protocol
	}

	w.array(w.skipNamedBytes)
	w.skipTags()
}

// array calls fields for each structure of an array, and skips the structure's tagged fields.
func (w *requestWalker) array(fields func()) {
	var n int32
	if w.flexible {
		n = w.CompactArrayLen()
	} else {
		n = w.ArrayLen()
	}

	w.elements += int64(max(n, 0))
	for ; n > 0 && w.Ok() && w.elements <= w.maxElements; n-- {
		fields()
		w.skipTags()
	}
}

// skipTopic skips the name of a topic, or its ID from the version firstWithID on.
func (w *requestWalker) skipTopic(firstWithID int16) {
	if w.version >= firstWithID {
		w.Uuid()
	} else {
		w.skipString()
	}
}

func (w *requestWalker) skipNamedBytes() {
	w.skipString()
	w.skipBytes()
}

// skipString skips a string, which may be null.
func (w *requestWalker) skipString() {
	if w.flexible {
		w.CompactNullableBytes()
	} else if n := w.Int16(); n > 0 {
		w.Span(int(n))
	}
}

func (w *requestWalker) skipBytes() {
	if w.flexible {
		w.CompactNullableBytes()
	} else {
		w.NullableBytes()
	}
}

func (w *requestWalker) skipTags() {
	if !w.flexible {
		return
	}

	n := w.Uvarint()
	w.tags += int64(n)
	for ; n > 0 && w.Ok(); n-- {
		w.Uvarint() // the tag
		w.Span(int(w.Uvarint()))
	}
}
