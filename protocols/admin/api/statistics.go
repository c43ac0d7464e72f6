package api

// Rate is the "_details" object of a counter.
type Rate struct {
	Rate float64 `json:"rate"`
	// Unknown is set while the object is too new to have a rate, which is then 0.
	Unknown bool `json:"unknown,omitempty"`
}

// MessageStats holds the message counters of a queue or of a set of queues.
type MessageStats struct {
	Publish           int64 `json:"publish"`
	PublishDetails    Rate  `json:"publish_details"`
	Deliver           int64 `json:"deliver"`
	DeliverDetails    Rate  `json:"deliver_details"`
	DeliverGet        int64 `json:"deliver_get"`
	DeliverGetDetails Rate  `json:"deliver_get_details"`
	Redeliver         int64 `json:"redeliver"`
	RedeliverDetails  Rate  `json:"redeliver_details"`
	Ack               int64 `json:"ack"`
	AckDetails        Rate  `json:"ack_details"`
	Reject            int64 `json:"reject"` // rejected without a requeue; not included in ack
	RejectDetails     Rate  `json:"reject_details"`
}

// Depth holds the message counts of a queue or of a set of queues.
type Depth struct {
	Messages                      int64 `json:"messages"`
	MessagesDetails               Rate  `json:"messages_details"`
	MessagesReady                 int64 `json:"messages_ready"`
	MessagesReadyDetails          Rate  `json:"messages_ready_details"`
	MessagesUnacknowledged        int64 `json:"messages_unacknowledged"`
	MessagesUnacknowledgedDetails Rate  `json:"messages_unacknowledged_details"`
	MessagesDelayed               int64 `json:"messages_delayed"`
}

// Space describes all that the log of a topic or queue keeps, acknowledged or not.
type Space struct {
	DiskBytes   int64 `json:"disk_bytes"` // the size on the disk of one replica, after compression
	BucketBytes int64 `json:"bucket_bytes"`
	RecordAge   int64 `json:"oldest_record_age_ms"` // 0 if the log is empty
}
