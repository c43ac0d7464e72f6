package api

import "encoding/json"

// The operations for the migration from Kafka.
var (
	GetMigration = declare[TenantPath, *MigrationReport](sectionShovels, Declaration{
		Route:   "GET /api/kafka-migration/{vhost}",
		Summary: "Get the progress of a migration from Kafka",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	StartMigration = declare[StartMigrationRequest, *MigrationReport](sectionShovels, Declaration{
		Route:   "PUT /api/kafka-migration/{vhost}",
		Summary: "Start or extend a migration from Kafka",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		DryRun:  OwnDryRun,
	})

	FinishMigration = declare[FinishMigrationRequest, *MigrationReport](sectionShovels, Declaration{
		Route:   "POST /api/kafka-migration/{vhost}/finish",
		Summary: "Compare both sides, and open the copied topics",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
		DryRun:  OwnDryRun,
	})

	AbortMigration = declare[AbortMigrationRequest, *MigrationReport](sectionShovels, Declaration{
		Route:   "POST /api/kafka-migration/{vhost}/abort",
		Summary: "Stop a migration from Kafka, and keep what it has copied",
		Role:    RoleAdministrator,
		Tenant:  OwnTenant,
		Audit:   AuditChange,
	})
)

// StartMigrationRequest starts or extends the migration into a tenant.
type StartMigrationRequest struct {
	TenantPath
	Body MigrationSettings
}

// FinishMigrationRequest compares Kafka with the copy, and opens the copied topics for writers if the two agree.
type FinishMigrationRequest struct {
	TenantPath
	Body MigrationFinish
}

// AbortMigrationRequest stops a migration, and opens the copied topics for writers as they are.
type AbortMigrationRequest struct {
	TenantPath
	Body MigrationScope
}

// MigrationScope selects what a request about a migration applies to.
type MigrationScope struct {
	Topics []TopicName `json:"topics,omitempty"` // by default all topics
	User   string      `json:"user,omitempty"`   // the user who creates and writes the topics; by default the caller
}

// MigrationSettings is the body of a StartMigrationRequest.
type MigrationSettings struct {
	MigrationScope
	URI     string `json:"uri,omitempty"` // the Kafka cluster; by default the URI of the running migration
	DryRun  bool   `json:"dry_run,omitempty"`
	AllACLs bool   `json:"all_acls,omitempty"` // also imports the ACLs that apply outside the migration
}

// MigrationFinish is the body of a FinishMigrationRequest.
type MigrationFinish struct {
	MigrationSettings
	Reading     *MigrationReading `json:"reading,omitempty"`      // the reading of an earlier response, to detect changes
	KeepOffsets []string          `json:"keep_offsets,omitempty"` // the groups that keep their offsets
	TakeOffsets []string          `json:"take_offsets,omitempty"` // the groups that get Kafka's offsets
}

// TopicName is the name of a topic. It also decodes from an object with a name, which is how a report lists a topic.
type TopicName string

// UnmarshalJSON implements json.Unmarshaler.
func (n *TopicName) UnmarshalJSON(text []byte) error {
	if text[0] != '{' {
		return json.Unmarshal(text, (*string)(n))
	}

	var topic MigrationTopicReport
	err := DecodeStrictly(text, &topic)
	*n = TopicName(topic.Name)
	return err
}
