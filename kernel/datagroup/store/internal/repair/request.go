package repair

// Request names the segment or checkpoint that a replica asks its peers for. An error that matches fs.ErrNotExist
// means that the peer cannot send the data. After any other error, a later attempt may succeed.
//
// The section "A merge cannot read its input" in the store's DESIGN.md explains how a merge is abandoned and cancelled.
type Request struct {
	Kind RequestKind
	// Index is a segment ID, or the index of a log entry.
	Index uint64
}

// RequestKind says what a Request asks for.
type RequestKind uint8

const (
	// SegmentFile asks for a segment. A peer cannot answer if its copy is missing, or known to be corrupt.
	SegmentFile RequestKind = iota
	// VerifiedSegment asks for a segment again after a corrupt or incomplete copy has arrived. The peer checks its copy first.
	VerifiedSegment
	// CheckpointWithout asks for the newest checkpoint of a peer that has merged or deleted a segment.
	// A peer cannot answer if that checkpoint still lists the segment.
	CheckpointWithout
	// CheckpointAfterMerge asks for a checkpoint that follows a merge or a compaction step. A peer cannot
	// answer if it has abandoned that step or an earlier one, or is not a Raft voter.
	CheckpointAfterMerge
	// CheckpointAfterCancellation asks for a checkpoint that includes the cancellation of a step that the asking
	// replica has already installed. A peer cannot answer if it has installed that step too, or is not a Raft voter.
	CheckpointAfterCancellation
)

// kindShift is the position of the kind in an ID. Log indexes never reach it.
const kindShift = 60

// ID returns the number that stands for the request in a call of Source. For a SegmentFile, the number is the segment's ID.
func (r Request) ID() uint64 { return uint64(r.Kind)<<kindShift | r.Index }

// ParseRequest is the inverse of Request.ID.
func ParseRequest(id uint64) Request {
	return Request{Kind: RequestKind(id >> kindShift), Index: id & (1<<kindShift - 1)}
}
