package api

// ProgressHeader reports the progress of a long request. If a request sets it to any
// value, the server sends interim 102 responses in which it has the value "done/total".
const ProgressHeader = "X-Progress"

// WarningHeader has a percent-encoded warning about a change that has succeeded, but may not have the expected effect.
const WarningHeader = "X-Warning"

// NoContent is a response without a body. Its status is 204.
type NoContent struct{}

// PutResult is a response without a body. Its status is 201 if the object was created, and otherwise 204.
type PutResult struct{ Created bool }

// List is a response that takes the [ListOptions]. It is an array, or a [Page] if the request selects one.
type List[T any] []T

func (List[T]) isList() {}

// Page is a part of a list, in RabbitMQ's format.
type Page[T any] struct {
	Filtered  int `json:"filtered_count"` // the entries that match the filters
	ItemCount int `json:"item_count"`
	Items     []T `json:"items"`
	Page      int `json:"page"`
	PageCount int `json:"page_count"`
	PageSize  int `json:"page_size"`
	Total     int `json:"total_count"`

	// Cursor continues a list of MQTT sessions. It is absent at the end.
	Cursor string `json:"cursor,omitempty"`
	// Partial means that the counts of MQTT sessions are lower bounds, and that a page may be short before the end.
	Partial       bool     `json:"partial,omitempty"`
	MissingGroups []uint32 `json:"missing_data_groups,omitempty"` // data groups with MQTT sessions that did not answer
}

// Bytes is a body that is not JSON.
type Bytes []byte

// Error is the body of a failed request, in RabbitMQ's format.
type Error struct {
	Kind     string          `json:"error"`
	Preview  *DiscardPreview `json:"preview,omitempty"`  // what a request that exceeds max_discard would lose
	Problems []ImportProblem `json:"problems,omitempty"` // why definitions were not imported
	Reason   string          `json:"reason"`
}
