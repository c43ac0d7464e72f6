package api

import "time"

// The operations for backups and tiered storage.
var (
	WriteBackup = declare[BackupRequest, *WrittenBackup](sectionBackups, Declaration{
		Route:   "POST /api/backup",
		Summary: "Write a backup to a directory or the bucket",
		Role:    RoleNodeAdministrator,
		Audit:   AuditExport,
		Needs:   NeedsOpenNode,
	})

	DownloadBackup = declare[DownloadBackupRequest, Bytes](sectionBackups, Declaration{
		Route:     "POST /api/backup/archive",
		Summary:   "Download a backup as a tar archive",
		Role:      RoleNodeAdministrator,
		Audit:     AuditExport,
		Needs:     NeedsOpenNode,
		MediaType: "application/x-tar",
	})

	GetBackupStatus = declare[NoParameters, *BackupStatus](sectionBackups, Declaration{
		Route:   "GET /api/backup/status",
		Summary: "Get the schedule of backups and their last results",
		Role:    RoleNodeMonitoring,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	ListBackups = declare[NoParameters, []Backup](sectionBackups, Declaration{
		Route:   "GET /api/backups",
		Summary: "List backups",
		Role:    RoleNodeAdministrator,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	VerifyBackup = declare[IDPath, *VerifiedBackup](sectionBackups, Declaration{
		Route:   "POST /api/backups/{id}/verify",
		Summary: "Verify a backup, or the latest one",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	ListLosses = declare[NoParameters, []Loss](sectionBackups, Declaration{
		Route:   "GET /api/losses",
		Summary: "List the messages that cannot be read or restored",
		Role:    RoleNodeMonitoring,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	AcceptLosses = declare[NoParameters, []Loss](sectionBackups, Declaration{
		Route:   "POST /api/losses/accept",
		Summary: "Give up the messages that cannot be read or restored",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})

	GetTieredStorage = declare[NoParameters, *TieredStorage](sectionBackups, Declaration{
		Route:   "GET /api/tiered-storage",
		Summary: "Get the state of tiered storage",
		Role:    RoleNodeMonitoring,
		Audit:   NotAudited,
		Needs:   NeedsOpenNode,
	})

	RelocateObjects = declare[RelocateRequest, *Relocation](sectionBackups, Declaration{
		Route:   "POST /api/tiered-storage/relocate",
		Summary: "Make this node's bucket and prefix the cluster's",
		Role:    RoleNodeAdministrator,
		Audit:   AuditChange,
		Needs:   NeedsOpenNode,
	})
)

// BackupRequest writes a backup.
type BackupRequest struct {
	Body BackupSettings
}

// BackupSettings is the body of a BackupRequest. It names either a directory or the bucket.
type BackupSettings struct {
	Directory string `json:"directory,omitempty"` // a path on the node that receives the request
	Bucket    bool   `json:"bucket,omitempty"`
	Full      bool   `json:"full,omitempty"`
	Rate      int64  `json:"rate,omitempty"` // bytes per second; 0 means unlimited
}

// DownloadBackupRequest asks for a backup as an archive.
type DownloadBackupRequest struct {
	Body ArchiveSettings
}

// ArchiveSettings is the body of a DownloadBackupRequest.
type ArchiveSettings struct {
	Rate int64 `json:"rate,omitempty"` // bytes per second; 0 means unlimited
}

// RelocateRequest makes the bucket and prefix of the receiving node the cluster's.
type RelocateRequest struct {
	Body RelocationSettings
}

// RelocationSettings is the body of a RelocateRequest.
type RelocationSettings struct {
	Force bool `json:"force,omitempty"`
}

// Relocation names the new location of the cluster's objects.
type Relocation struct {
	Location string `json:"location"`
}

// WrittenBackup describes a backup that was just written.
type WrittenBackup struct {
	Backup
	Directory string `json:"directory,omitempty"`
	Linked    int64  `json:"linked_bytes"`
	Stored    int64  `json:"stored_bytes"`
}

// VerifiedBackup describes a backup whose files were read.
type VerifiedBackup struct {
	Backup
	Damaged []string `json:"damaged_files"`
}

// BackupStatus holds the schedule of backups to the bucket, and their last results.
type BackupStatus struct {
	Bucket   bool       `json:"bucket"`
	Interval float64    `json:"interval_seconds"`
	Keep     int        `json:"keep"`
	Next     time.Time  `json:"next_at,omitzero"`
	Running  *BackupRun `json:"running"`
	Success  *BackupRun `json:"last_success"`
	Failure  *BackupRun `json:"last_failure"`
	Failures uint64     `json:"failures"`
}

// Backup describes a backup.
type Backup struct {
	ID      string    `json:"id,omitempty"`
	Cluster string    `json:"cluster"`
	Node    string    `json:"node"`
	Begun   time.Time `json:"started_at,omitzero"`
	Seconds float64   `json:"seconds"`
	Files   int       `json:"files"`
	Bytes   int64     `json:"bytes"`
	Corrupt []string  `json:"corrupt_segments"`
	Error   string    `json:"error,omitempty"` // set if the backup is incomplete or damaged, or its manifest is invalid
	// IsDamaged is set in a list if a verification has found that files of the backup are missing or corrupt.
	IsDamaged bool `json:"damaged,omitempty"`
}

// BackupRun describes an attempt to write a backup to the bucket.
type BackupRun struct {
	Node   string    `json:"node"`
	Begun  time.Time `json:"started_at"`
	Ended  time.Time `json:"ended_at,omitzero"`
	ID     string    `json:"id,omitempty"`
	Bytes  int64     `json:"bytes,omitempty"`
	Stored int64     `json:"stored_bytes,omitempty"`
	Error  string    `json:"error,omitempty"`
}

// Loss describes the records of one partition in a segment that cannot be read or restored.
type Loss struct {
	Object       string `json:"object"` // a key in the bucket, or a file at the leader
	Cause        string `json:"cause"`
	*LostOffsets        // nil if the offsets are unknown, or no longer retained
}

// LostOffsets names the records of a Loss.
type LostOffsets struct {
	VHost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	First     int64  `json:"first_offset"`
	Last      int64  `json:"last_offset"`
	Messages  int64  `json:"messages"`
}

// TieredStorage describes tiered storage on the node that was asked.
type TieredStorage struct {
	Node           string        `json:"node"`
	Enabled        bool          `json:"enabled"`
	Outage         string        `json:"outage,omitempty"` // why the object store cannot be used
	LocalRetention int64         `json:"local_retention_ms"`
	CacheBytes     int64         `json:"cache_bytes"`
	Replicas       []TierReplica `json:"replicas"`
	Lost           []Loss        `json:"lost"` // the losses of the whole cluster
}

// TierReplica describes where a replica has its segments.
type TierReplica struct {
	Group          uint32   `json:"data_group"`
	RemoteSegments int      `json:"remote_segments"`
	RemoteBytes    int64    `json:"remote_bytes"`
	LocalBytes     int64    `json:"local_bytes"`
	LocalOnlyBytes int64    `json:"local_only_bytes"`
	Damaged        []string `json:"damaged_objects"`
}
