package kernel

// MigrationState is how far the migration of a Kafka topic is.
type MigrationState uint8

// The states of a migration.
const (
	MigrationCopying  MigrationState = iota // only the migration may write to the topic
	MigrationFinished                       // the topic had all records of its source
	MigrationAborted                        // the topic keeps what was copied
)

// TopicMigration describes the copy of a Kafka topic at its own offsets. Values are immutable.
type TopicMigration struct {
	// Source identifies the Kafka cluster and the incarnation of its topic.
	Source string
	State  MigrationState
	// Failure is why the copy has stopped for good, or empty.
	Failure string
}

// Migrating reports whether only a migration may write to the topic.
func (t *Topic) Migrating() bool { return t.Migration != nil && t.Migration.State == MigrationCopying }

// ErrMigrating returns the CodeNotAllowed for a write to a topic for which Migrating is true.
func (t *Topic) ErrMigrating() error {
	return Errorf(CodeNotAllowed, "topic", t.Name, "the topic is read-only until its migration from Kafka is finished or aborted")
}
