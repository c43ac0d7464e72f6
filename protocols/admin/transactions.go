package admin

import (
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

var transactionResources = []resource{
	{"transactions", roleManagement, methods{onGet: listTransactions}},
	{"transactions/{vhost}", roleManagement, methods{onGet: listTransactions}},
	{"transactions/{vhost}/{id}", roleManagement, methods{onGet: getTransaction}},
	{"transactions/{tenant}/{id}/abort", roleAdministrator, methods{onPost: abortTransaction}},
}

// transactionInfo is an element of GET /api/transactions.
type transactionInfo struct {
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

// openTransaction is the oldest open transaction of a queue or topic, at which its consumers wait.
type openTransaction struct {
	ID          string `json:"transactional_id"`
	Age         int64  `json:"age_ms"`
	Partition   int32  `json:"partition"`
	FirstOffset int64  `json:"first_offset"`
	Waiting     int64  `json:"messages_waiting"` // in or behind an open transaction, in all partitions
}

// newOpenTransaction returns nil for nil.
func newOpenTransaction(t *statuspb.Transaction) *openTransaction {
	if t == nil {
		return nil
	}
	return &openTransaction{string(t.TransactionalId), max(kernel.Millis()-t.Start, 0), t.Partition, t.FirstOffset, t.Waiting}
}

// transactions returns the matching transactional IDs of vhost. As with connections, users without
// the monitoring tag see only their own.
func (c *call) transactions(vhost string, q transaction.Query) ([]transactionInfo, error) {
	ctx, cancel, err := c.atHome(vhost)
	if err != nil {
		return nil, err
	}
	defer cancel()
	found, err := c.s.broker.Transactions.List(ctx, vhost, q)
	var rows []transactionInfo
	for i := range found {
		if c.canSee(found[i].User, vhost) {
			rows = append(rows, c.describeTransaction(vhost, &found[i]))
		}
	}
	return rows, err
}

func (c *call) describeTransaction(vhost string, d *transaction.Description) transactionInfo {
	info := transactionInfo{
		ID: d.ID, VHost: vhost, User: d.User, State: d.State, ProducerID: d.Producer.ID, ProducerEpoch: d.Producer.Epoch,
		Timeout: d.Timeout.Milliseconds(), Topics: []string{}, Partitions: map[string][]int32{}, Groups: append([]string{}, d.Groups...),
	}
	if !d.Started.IsZero() {
		info.StartedAt = d.Started.UnixMilli()
		info.Age = max(kernel.Millis()-info.StartedAt, 0)
	}

	state := c.s.broker.View.State()
	for _, p := range d.Partitions {
		t, ok := state.TopicByID(p.Topic)
		if !ok {
			continue
		}
		if info.Partitions[t.Name] == nil {
			info.Topics = append(info.Topics, t.Name)
		}
		info.Partitions[t.Name] = append(info.Partitions[t.Name], p.Index)
	}
	return info
}

// listTransactions is GET /api/transactions and /api/transactions/{vhost}. With all=true it includes
// the IDs that have no unfinished transaction.
func listTransactions(c *call) error {
	var rows []transactionInfo
	for _, vhost := range c.selectedVHosts() {
		found, err := c.transactions(vhost, transaction.Query{Unfinished: c.r.URL.Query().Get("all") != "true"})
		if err := c.tolerateDown(vhost, err); err != nil {
			return err
		}
		rows = append(rows, found...)
	}
	return list(c, rows, func(t *transactionInfo) string { return t.ID }, func(t *transactionInfo) any { return t })
}

// getTransaction is GET /api/transactions/{vhost}/{id}.
func getTransaction(c *call) error {
	rows, err := c.transactions(c.args[0], transaction.Query{IDs: c.args[1:2]})
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		return errNotFound
	}
	return writeObject(c, &rows[0])
}

// abortTransaction is POST /api/transactions/{vhost}/{id}/abort. The parameter started_at spares a
// later transaction of the same ID.
func abortTransaction(c *call) error {
	var started time.Time
	if text := c.r.URL.Query().Get("started_at"); text != "" {
		ms, err := strconv.ParseInt(text, 10, 64)
		if err != nil || ms <= 0 {
			return badRequest("started_at must be a time in Unix milliseconds")
		}
		started = time.UnixMilli(ms)
	}
	if err := c.s.broker.Transactions.Abort(c.r.Context(), c.args[0], c.args[1], started); err != nil {
		return err
	}
	return c.noContent()
}
