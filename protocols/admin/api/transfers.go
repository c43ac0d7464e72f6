package api

// StartOnce is part of the requests that start a move, a redrive or a replay.
type StartOnce struct {
	// If the user repeats a request with the same key, the response names the shovel of the first one, and nothing is started.
	// A key is remembered for as long as that shovel is listed.
	IdempotencyKey string `header:"Idempotency-Key"`
}

// TransferCount says how many messages a replay or a redrive would take if it began now.
type TransferCount struct {
	Messages int64 `json:"messages"`
	// AtLeast is set if counting has stopped after a few seconds. All numbers are then lower bounds.
	AtLeast bool `json:"at_least,omitempty"`
	// Waiting is the part of a replay's messages that its source has not settled, and that its consumers therefore get anyway.
	// It is absent unless the source is a queue or a share group.
	Waiting *int64 `json:"waiting,omitempty"`
	// Staying counts the further messages that meet the conditions of a redrive, but are no dead letters or are held by a consumer.
	Staying int64 `json:"staying,omitempty"`
	// Destinations are the 20 places to which a redrive would return the most messages.
	Destinations     []RedriveDestination `json:"destinations,omitempty"`
	MoreDestinations int                  `json:"more_destinations,omitempty"`
}

// RedriveDestination is where some dead letters came from.
type RedriveDestination struct {
	Kind     string `json:"kind"` // queue, or shovel for the dead letters that go to the target of a shovel
	Name     string `json:"name"`
	Messages int64  `json:"messages"`
}
