package remote

import (
	"encoding/json"
	"slices"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Sections that queues and topics share. All titles are in the words of the console.
var (
	namesSection = section{"Names", nil, []command.Column{
		{"AMQP name", "names.amqp"}, {"MQTT topic", "names.mqtt"}, {"Receives MQTT", "receives_mqtt"},
		{"MQTT subscription", "names.mqtt_subscription"}, {"Kafka topic", "names.kafka"},
	}}
	storageSection = section{"Storage", nil, []command.Column{
		{"On disk", "disk_bytes"}, {"In the bucket", "bucket_bytes"}, {"Oldest record", "oldest_record_age_ms"},
		{"Leader", "leader"}, {"Replicas", "members"}, {"Online", "online"}, {"Data group", "data_group"},
		{"Placement", "placement"},
	}}
	openTransactionSection = section{"Open transaction", nil, []command.Column{
		{"ID", "open_transaction.transactional_id"}, {"Age", "open_transaction.age_ms"},
		{"Messages waiting", "open_transaction.messages_waiting"},
	}}
	sourceColumns = []command.Column{{"exchange", "source"}, {"key", "routing_key"}, {"arguments", "arguments"}}
)

var queueSections = []section{
	{"Queue", nil, []command.Column{
		{"Name", "name"}, {"Tenant", "vhost"}, {"Type", "type"}, {"State", "state"}, {"Paused", "paused"}, {"Full", "full"},
	}},
	{"Backlog", nil, []command.Column{
		{"Ready", "messages_ready"}, {"Unacked", "messages_unacknowledged"}, {"Delayed", "messages_delayed"},
		{"Size", "message_bytes"}, {"Oldest message", "oldest_message_age_ms"},
	}},
	openTransactionSection,
	{"Rates", nil, []command.Column{
		{"Published", "message_stats.publish"}, {"Delivered", "message_stats.deliver"},
		{"Acknowledged", "message_stats.ack"}, {"Rejected", "message_stats.reject"}, {"Redelivered", "message_stats.redeliver"},
	}},
	{"Settings", nil, []command.Column{
		{"Durable", "durable"}, {"Auto-delete", "auto_delete"}, {"Exclusive", "exclusive"}, {"Owner", "owner_pid_details.name"},
		{"Retention", "retention_ms"}, {"Retention size", "retention_bytes"},
		{"", effectiveSettings}, {"Length limit ignored", "length_limit_ignored"},
		{"Declared with", "arguments"}, {"Policy", "policy"}, {"Operator policy", "operator_policy"},
	}},
	storageSection,
	{"Bindings", bindingRows(api.ListQueueBindings.Call), sourceColumns},
	{"Consumers", rowsIn("consumer_details"), []command.Column{
		{"consumer", "consumer_tag"}, {"protocol", "protocol"},
		{"client", "channel_details.client_name"}, {"connection", "channel_details.connection_name"},
		{"user", "channel_details.user"}, {"prefetch", "prefetch_count"}, {"activity", "activity_status"},
	}},
	namesSection,
}

var topicSections = []section{
	{"Topic", nil, []command.Column{
		{"Name", "name"}, {"Tenant", "vhost"}, {"Kind", "kind"}, {"State", "state"}, {"Queue", "queue"},
		{"Migrating", "migrating"}, {"Groups", "groups"}, {"Messages in log", "messages"}, {"Published", "published"},
	}},
	openTransactionSection,
	{"Settings", nil, []command.Column{
		{"Durable", "durable"}, {"Auto-delete", "auto"}, {"Retention", "retention_ms"}, {"Retention size", "retention_bytes"},
		{"Compacted", "compacted"},
	}},
	storageSection,
	{"Partitions", rowsIn("partition_details"), []command.Column{
		{"partition", "partition"}, {"start", "start_offset"}, {"end", "end_offset"},
		{"own-leader", "leader"}, // only in a spread topic
	}},
	{"Bindings", bindingRows(api.ListTopicBindings.Call), sourceColumns},
	namesSection,
}

var exchangeSections = []section{
	{"Exchange", nil, []command.Column{
		{"Name", "name"}, {"Tenant", "vhost"}, {"Type", "type"}, {"Durable", "durable"}, {"Auto-delete", "auto_delete"},
		{"Internal", "internal"}, {"Arguments", "arguments"}, {"Policy", "policy"},
	}},
	{"Rates", nil, []command.Column{{"In", "message_stats.publish_in"}, {"Out", "message_stats.publish_out"}}},
	{"Log", nil, []command.Column{
		{"Topic", "log.topic"}, {"State", "log.state"}, {"Reason", "log.reason"}, {"Retention", "log.retention_ms"},
		{"Runs as", "log.user"},
	}},
	{"Bindings", bindingRows(api.ListSourceBindings.Call), []command.Column{
		{"key", "routing_key"}, {"destination", "destination"}, {"type", "destination_type"}, {"arguments", "arguments"},
	}},
}

var groupSections = []section{
	{"Group", nil, []command.Column{{"Name", "name"}, {"Tenant", "vhost"}, {"Kind", "kind"}, {"State", "state"}, {"Members", "members"}}},
	{"Backlog", nil, []command.Column{
		{"Ready", "messages_ready"}, {"Unacked", "messages_unacknowledged"}, {"Lag", "lag"},
		{"Partitions without a commit", "partitions_without_commit"},
	}},
	{"Partitions", rowsIn("partitions"), []command.Column{
		{"topic", "topic"}, {"partition", "partition"}, {"start", "start_offset"},
		{"committed", "committed_offset"}, {"end", "end_offset"}, {"lag", "lag"},
	}},
}

var routeSections = []section{
	{"Route", nil, []command.Column{{"Name", "name"}, {"Tenant", "vhost"}, {"State", "state"}, {"Reason", "reason"}}},
	{"Settings", nil, []command.Column{
		{"Topic", "topic"}, {"Exchange", "exchange"}, {"Template", "template"}, {"QoS", "qos"}, {"Retain", "retain"},
		{"Dead letters", "dead_letter"}, {"Runs as", "user"}, {"Outlives its user", "outlives_user"},
	}},
	{"Records", nil, []command.Column{
		{"Lag", "lag"}, {"Routed", "routed"}, {"Rejected", "rejected"}, {"Last rejection", "last_rejection"},
	}},
}

var shovelSections = []section{
	{"Shovel", nil, []command.Column{
		{"Name", "name"}, {"Tenant", "vhost"}, {"Type", "type"}, {"State", "state"}, {"Reason", "reason"},
		{"Last error", "last_error"}, {"Warning", "warning"}, {"Node", "node"}, {"Runs as", "user"},
		{"Outlives its user", "outlives_user"}, {"State topic", "state_topic"},
	}},
	{"Source", nil, []command.Column{
		{"Protocol", "src_protocol"}, {"URI", "src_uri"}, {"Queue", "src_queue"}, {"Exchange", "src_exchange"},
		{"Key", "src_exchange_key"}, {"Topic", "src_topic"}, {"Filter", "filter"}, {"Otherwise", "otherwise_queue"},
	}},
	{"Target", nil, []command.Column{
		{"Protocol", "dest_protocol"}, {"URI", "dest_uri"}, {"Queue", "dest_queue"}, {"Exchange", "dest_exchange"},
		{"Key", "dest_exchange_key"}, {"Topic", "dest_topic"},
	}},
	{"Messages", nil, []command.Column{
		{"Lag", "lag"}, {"Moved", "forwarded"}, {"Refused", "refused"}, {"Unroutable", "unroutable"}, {"Filtered", "filtered"},
		{"Expired", "expired"}, {"Looped", "looped"},
	}},
	{"Dead letters", nil, []command.Column{{"Count", "dead_lettered"}, {"Queue", "dead_letter_queue"}, {"Tenant", "dead_letter_vhost"}}},
}

var policySections = []section{{"Policy", nil, []command.Column{
	{"Name", "name"}, {"Tenant", "vhost"}, {"Pattern", "pattern"}, {"Applies to", "apply-to"}, {"Priority", "priority"},
	{"Definition", "definition"},
}}}

var sessionSections = []section{
	{"Session", nil, []command.Column{
		{"Client ID", "client_id"}, {"Tenant", "vhost"}, {"User", "user"}, {"Connected", "connected"},
		{"Connection", "connection_name"}, {"Durable", "durable"}, {"Expiry", "expiry_seconds"}, {"Expires at", "expires_at"},
		{"Data group", "data_group"},
	}},
	{"Backlog", nil, []command.Column{{"Ready", "messages_ready"}, {"Unacked", "messages_unacknowledged"}, {"Incomplete", "incomplete"}}},
	{"Subscriptions", rowsIn("subscription_details"), []command.Column{
		{"filter", "filter"}, {"qos", "qos"}, {"storage", "storage"},
		{"ready", "messages_ready"}, {"unacked", "messages_unacknowledged"},
	}},
}

var transactionSections = []section{
	{"Transaction", nil, []command.Column{
		{"ID", "transactional_id"}, {"Tenant", "vhost"}, {"State", "state"}, {"Age", "age_ms"}, {"Timeout", "timeout_ms"},
		{"Partitions", "partitions"}, {"Groups", "groups"},
	}},
	{"Producer", nil, []command.Column{{"User", "user"}, {"ID", "producer_id"}, {"Epoch", "producer_epoch"}}},
}

var userSections = []section{
	{"User", nil, []command.Column{{"Name", "name"}, {"Tags", "tags"}, {"Roles", "roles"}, {"Limits", "limits"}}},
	{"Rules", userRules, append([]command.Column{{"tenant", "vhost"}, {"role", "role"}}, ruleColumns...)},
}

var roleSections = []section{
	{"Role", nil, []command.Column{{"Name", "name"}, {"Tags", "tags"}, {"Description", "description"}}},
	{"Rules", roleRules, append([]command.Column{{"tenant", "vhost"}}, ruleColumns...)},
}

// bindingRows returns the bindings of the object, without the one that every queue has to the default exchange.
func bindingRows(list func(api.ObjectPath) api.Call) rowSource {
	return func(c *command.Client, object json.RawMessage) (rows command.RawList, err error) {
		var at api.ObjectPath
		if err := json.Unmarshal(object, &at); err != nil || at.Name == "" {
			return nil, err
		}
		if err := c.Do(list(at), &rows); err != nil && !apiclient.IsNotFound(err) {
			return nil, err
		}
		return slices.DeleteFunc(rows, func(row json.RawMessage) bool { return command.RawField(row, "source") == "" }), nil
	}
}
