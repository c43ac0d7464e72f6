package api

// MigrationAdvice describes a difference from Kafka that clients may notice. It does not keep a migration from finishing,
// because the migration cannot tell whether any client depends on the difference.
type MigrationAdvice struct {
	Problem  string   `json:"problem"`
	Commands []string `json:"commands,omitempty"` // run in this order, they remove the problem
}

// MigrationGroupReading holds a digest of a group's offsets in Kafka, and a digest of its own offsets here. A digest is empty if
// there are no such offsets.
type MigrationGroupReading struct {
	Kafka string `json:"kafka,omitempty"`
	Here  string `json:"here,omitempty"`
}

// MigrationReading is what the two sides had at one time. Two readings show whether anything moves.
type MigrationReading struct {
	Ends   map[string][]int64               `json:"ends"` // in Kafka, by topic and partition
	Groups map[string]MigrationGroupReading `json:"groups"`
}

// MigrationState is how far the migration of a topic is.
type MigrationState string

// The states of a topic.
const (
	MigrationNotStarted MigrationState = "not_started"
	MigrationRefused    MigrationState = "refused" // it cannot start
	MigrationCopying    MigrationState = "copying"
	MigrationFailed     MigrationState = "failed" // the copy has stopped for good, and is read-only
	MigrationFinished   MigrationState = "finished"
	MigrationAborted    MigrationState = "aborted"
)

// MigrationReport compares the two sides of a migration.
type MigrationReport struct {
	Topics []*MigrationTopicReport `json:"topics"` // by name
	// Blocked is why the shovel does not copy all its topics and groups now, or in a dry run why it would not.
	Blocked string `json:"blocked,omitempty"`
	// Obstacles holds the reasons against finishing that belong to no topic.
	Obstacles []string `json:"obstacles,omitempty"`

	// Only Finish sets Reading, Sides and Notes. Notes has a sentence about each thing that clients will notice,
	// and about each group of the Request that is unknown.
	Reading *MigrationReading `json:"reading,omitempty"`
	Sides   []MigrationSide   `json:"sides,omitempty"`
	Notes   []string          `json:"notes,omitempty"`

	// Start sets all of the following fields. Finish sets all except Groups.
	Groups []string `json:"groups,omitempty"` // whose offsets are copied
	ACLs   int      `json:"acls"`             // how many are imported
	// NewACLs names the imported ACLs that the tenant did not have before.
	NewACLs []string `json:"new_acls,omitempty"`
	// NotCopied has a sentence about each thing that stays behind.
	NotCopied []string          `json:"not_copied,omitempty"`
	Advice    []MigrationAdvice `json:"advice,omitempty"`
}

// MigrationSide describes a topic or a group in Kafka and here, for a table.
type MigrationSide struct {
	Name  string `json:"name"`
	Kafka string `json:"kafka"`
	Here  string `json:"here"`
}

// MigrationTopicReport compares the two sides of a topic.
type MigrationTopicReport struct {
	Name   string         `json:"name"` // in Kafka
	State  MigrationState `json:"state"`
	Reason string         `json:"reason,omitempty"` // why it is refused or failed, or its offsets are unknown
	// Ends holds the end of each partition in Kafka. It is empty if they are unknown.
	Ends []int64 `json:"ends"`
	// Copied holds the end of the copy of each of those partitions. Stable holds its last stable offset in
	// Kafka, beyond which nothing can be copied yet.
	Copied []int64 `json:"copied,omitempty"`
	Stable []int64 `json:"stable,omitempty"`
	// Left counts the stable offsets in Kafka that are not copied, including those without a record.
	Left int64 `json:"left"`
	// Obstacles holds the reasons against finishing the topic. Only Finish sets it.
	Obstacles []string `json:"obstacles,omitempty"`
}

// Reached reports whether the copy has all stable offsets below the Ends of an earlier report.
func (t *MigrationTopicReport) Reached(ends []int64) bool {
	for index, copied := range t.Copied {
		goal := t.Stable[index]
		if index < len(ends) {
			goal = min(goal, ends[index])
		}
		if copied < goal {
			return false
		}
	}
	return t.Reason == ""
}
