package api

// The operations for Kafka transactions.
var (
	ListTransactions = declare[ListTransactionsRequest, List[Transaction]](sectionGroups, Declaration{
		Route:   "GET /api/transactions[/{vhost}]",
		Summary: "List Kafka transactions",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
	})

	GetTransaction = declare[TransactionPath, *Transaction](sectionGroups, Declaration{
		Route:   "GET /api/transactions/{vhost}/{id}",
		Summary: "Get a Kafka transaction",
		Role:    RoleManagement,
		Tenant:  OwnTenant,
		Audit:   NotAudited,
		Columns: true,
	})

	AbortTransaction = declare[AbortTransactionRequest, NoContent](sectionGroups, Declaration{
		Route:   "POST /api/transactions/{vhost}/{id}/abort",
		Summary: "Abort a Kafka transaction",
		Role:    RoleAdministrator,
		Tenant:  AnyTenant,
		Audit:   AuditChange,

		Discards: true,
	})
)

// ListTransactionsRequest selects transactions.
type ListTransactionsRequest struct {
	TenantPath
	All bool `query:"all"` // Includes the transactional IDs that have no unfinished transaction.
}

// TransactionPath names a transactional ID.
type TransactionPath struct {
	TenantPath
	ID string `path:"id"`
}

// AbortTransactionRequest aborts a transaction and fences its producer.
type AbortTransactionRequest struct {
	TransactionPath
	// StartedAt is the start of the transaction to abort, in Unix milliseconds. A later transaction of the same ID is
	// not aborted.
	StartedAt *int64 `query:"started_at"`
}

// Transaction is an element of GET /api/transactions.
type Transaction struct {
	ID            string             `json:"transactional_id"`
	VHost         string             `json:"vhost"`
	User          string             `json:"user"`
	State         string             `json:"state"`
	ProducerID    int64              `json:"producer_id"`
	ProducerEpoch int16              `json:"producer_epoch"`
	Timeout       int64              `json:"timeout_ms"`
	StartedAt     int64              `json:"started_at,omitempty"` // Unix milliseconds
	Age           int64              `json:"age_ms"`
	Topics        []string           `json:"topics"`
	Partitions    map[string][]int32 `json:"partitions"` // by topic
	Groups        []string           `json:"groups"`
}

// OpenTransaction is the oldest open transaction of a queue or topic, at which its consumers wait.
type OpenTransaction struct {
	ID          string `json:"transactional_id"`
	Age         int64  `json:"age_ms"`
	Partition   int32  `json:"partition"`
	FirstOffset int64  `json:"first_offset"`
	Waiting     int64  `json:"messages_waiting"` // messages in or behind an open transaction, in all partitions
}
