package cli

import (
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func (a *app) transactionCommand() *cobra.Command {
	var all bool
	list := a.verb("list", "List the transactions that are open or ending", 0, 0, func(c *client, _ []string) error {
		query := api.ListTransactionsRequest{TenantPath: a.listedTenant(), All: all}
		var rows rawList
		if err := c.do(api.ListTransactions.Call(query), &rows); err != nil {
			return err
		}

		return a.print(rows, []column{
			{"tenant", "vhost"}, {"id", "transactional_id"}, {"user", "user"}, {"state", "state"}, {"age", "age_ms"},
			{"timeout", "timeout_ms"}, {"topics", "topics"},
		})
	})

	list.Flags().BoolVar(&all, "all", false, "also list the transactional IDs without such a transaction")
	describe := a.verb("describe ID", "Show a transactional ID and its transaction", 1, 1, func(c *client, args []string) error {
		var row json.RawMessage
		if err := c.do(api.GetTransaction.Call(a.transaction(args[0])), &row); err != nil {
			return err
		}
		return a.printOne(row)
	})

	abort := a.verb("abort ID", "Abort an open transaction in all its partitions, and fence its producer", 1, 1,
		func(c *client, args []string) error {
			return c.change(api.AbortTransaction.Call(api.AbortTransactionRequest{TransactionPath: a.transaction(args[0])}))
		})
	return noun("transaction", "List and abort Kafka transactions", list, describe, abort)
}

func (a *app) transaction(id string) api.TransactionPath {
	return api.TransactionPath{TenantPath: a.selectedTenant(), ID: id}
}
