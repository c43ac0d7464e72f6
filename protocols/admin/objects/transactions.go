package objects

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// newOpenTransaction converts t. It returns nil if t is nil.
func newOpenTransaction(t *statuspb.Transaction) *api.OpenTransaction {
	if t == nil {
		return nil
	}
	return &api.OpenTransaction{
		ID:          string(t.TransactionalId),
		Age:         max(kernel.Millis()-t.Start, 0),
		Partition:   t.Partition,
		FirstOffset: t.FirstOffset,
		Waiting:     t.Waiting,
	}
}

// transactions returns the matching transactional IDs of vhost. As with connections, users without
// the monitoring tag see only their own.
func transactions(c *request.Caller, vhost string, q transaction.Query) ([]api.Transaction, error) {
	ctx, cancel, err := c.AtHome(vhost)
	if err != nil {
		return nil, err
	}
	defer cancel()
	found, err := c.Broker.Transactions.List(ctx, vhost, q)
	var rows []api.Transaction
	for i := range found {
		if canSee(c, found[i].User, vhost) {
			rows = append(rows, describeTransaction(c, vhost, &found[i]))
		}
	}
	return rows, err
}

func describeTransaction(c *request.Caller, vhost string, d *transaction.Description) api.Transaction {
	info := api.Transaction{
		ID:            d.ID,
		VHost:         vhost,
		User:          d.User,
		State:         d.State,
		ProducerID:    d.Producer.ID,
		ProducerEpoch: d.Producer.Epoch,
		Timeout:       d.Timeout.Milliseconds(),
		Topics:        []string{},
		Partitions:    map[string][]int32{},
		Groups:        append([]string{}, d.Groups...),
	}
	if !d.Started.IsZero() {
		info.StartedAt = d.Started.UnixMilli()
		info.Age = max(kernel.Millis()-info.StartedAt, 0)
	}

	state := c.Broker.View.State()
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

func listTransactions(c *request.Caller, req *api.ListTransactionsRequest) (*rest.Rows[api.Transaction], error) {
	var rows []api.Transaction
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		found, err := transactions(c, vhost, transaction.Query{Unfinished: !req.All})
		if err := c.TolerateDown(vhost, err); err != nil {
			return nil, err
		}
		rows = append(rows, found...)
	}
	return rest.Items(rows, func(t *api.Transaction) string { return t.ID }), nil
}

func getTransaction(c *request.Caller, req *api.TransactionPath) (*api.Transaction, error) {
	rows, err := transactions(c, req.VHost, transaction.Query{IDs: []string{req.ID}})
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, rest.ErrNotFound
	}
	return &rows[0], nil
}

func abortTransaction(c *request.Caller, req *api.AbortTransactionRequest) (api.NoContent, error) {
	var started time.Time
	if req.StartedAt != nil {
		if *req.StartedAt <= 0 {
			return api.NoContent{}, rest.BadRequest("started_at must be a time in Unix milliseconds")
		}
		started = time.UnixMilli(*req.StartedAt)
	}
	return api.NoContent{}, c.Broker.Transactions.Abort(c.Ctx, req.VHost, req.ID, started)
}
