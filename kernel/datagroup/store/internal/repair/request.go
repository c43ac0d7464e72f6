package repair

// Request is what a replica asks its peers for. A peer that does not send it answers either that it cannot,
// which is an error that matches fs.ErrNotExist, or with another error, which means that it may later.
type Request struct {
	Kind RequestKind
	// Index is a segment ID, or the index of a log entry.
	Index uint64
}

// RequestKind says what a Request asks for.
type RequestKind uint8

const (
	// SegmentFile asks for a segment. A peer cannot send it if it lacks it, or knows that its copy is corrupt.
	SegmentFile RequestKind = iota
	// VerifiedSegment is SegmentFile after a corrupt or incomplete copy has arrived. The peer checks its copy first.
	VerifiedSegment
	// CheckpointWithout asks for the newest checkpoint of a peer that has merged or deleted a segment.
	// A peer cannot send it if that checkpoint still lists the segment.
	CheckpointWithout
	// CheckpointAfterMerge asks for a checkpoint that follows a merge or a compaction step. A peer cannot
	// send it if it has abandoned that step or an earlier one, or has no vote.
	CheckpointAfterMerge
	// CheckpointAfterCancellation asks for a checkpoint that includes a cancellation. A peer cannot send it
	// if it has installed the cancelled step too, or has no vote.
	CheckpointAfterCancellation
)

// kindShift is the position of the kind in an ID. Log indexes never reach it.
const kindShift = 60

// ID returns the number that stands for the request in a call of Source. That of a SegmentFile is the segment's ID.
func (r Request) ID() uint64 { return uint64(r.Kind)<<kindShift | r.Index }

// ParseRequest is the inverse of Request.ID.
func ParseRequest(id uint64) Request {
	return Request{Kind: RequestKind(id >> kindShift), Index: id & (1<<kindShift - 1)}
}
