package retained

import (
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
)

// headerWillOwner holds the decimal ID of the connection that retained a message on the topic of its
// own retained will. Only the retained copy has it.
const headerWillOwner = kernel.HeaderReserved + "will-owner"

// WithWillOwner returns a shallow copy of r for which WillOwner returns id.
func WithWillOwner(r *kernel.Record, id kernel.ConnectionID) *kernel.Record {
	marked := *r
	marked.Headers = append(slices.Clip(r.Headers), kernel.Header{
		Key:   headerWillOwner,
		Value: strconv.AppendUint(nil, uint64(id), 10),
	})
	return &marked
}

// WillOwner returns the connection that retained r on the topic of its own retained will, or 0.
func WillOwner(r *kernel.Record) kernel.ConnectionID {
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == headerWillOwner {
			id, _ := strconv.ParseUint(string(h.Value), 10, 64) // a malformed one counts as none
			return kernel.ConnectionID(id)
		}
	}
	return 0
}
