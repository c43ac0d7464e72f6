package config

import (
	"fmt"
	"strings"
)

// foreignVariables maps the variables that configure the images of RabbitMQ and Kafka to the settings that replace
// them. It omits names such as RABBITMQ_HOST, which applications use to find their broker.
var foreignVariables = map[string]string{
	"RABBITMQ_DEFAULT_USER":             "admin.user",
	"RABBITMQ_DEFAULT_USER_FILE":        "admin.user",
	"RABBITMQ_DEFAULT_PASS":             "admin.password",
	"RABBITMQ_DEFAULT_PASS_FILE":        "admin.password_file",
	"RABBITMQ_DEFAULT_VHOST":            "definitions.file",
	"RABBITMQ_LOAD_DEFINITIONS":         "definitions.file",
	"RABBITMQ_DEFINITIONS_FILE":         "definitions.file",
	"RABBITMQ_ERLANG_COOKIE":            "cluster.cert",
	"RABBITMQ_NODENAME":                 "node.id",
	"RABBITMQ_NODE_IP_ADDRESS":          "amqp.listen",
	"RABBITMQ_NODE_PORT":                "amqp.listen",
	"RABBITMQ_MNESIA_BASE":              "node.data",
	"RABBITMQ_MNESIA_DIR":               "node.data",
	"RABBITMQ_SSL_CACERTFILE":           "client_ca.file",
	"RABBITMQ_SSL_CERTFILE":             "tls.cert",
	"RABBITMQ_SSL_KEYFILE":              "tls.key",
	"RABBITMQ_VM_MEMORY_HIGH_WATERMARK": "memory.limit",

	"KAFKA_ADVERTISED_LISTENERS":      "kafka.advertise",
	"KAFKA_AUTO_CREATE_TOPICS_ENABLE": "topics.auto_create",
	"KAFKA_LISTENERS":                 "kafka.listen",
	"KAFKA_LOG_DIRS":                  "node.data",
	"KAFKA_NUM_PARTITIONS":            "topics.partitions",
}

// warnOfForeignVariables names the variables of other brokers, which often remain in a Compose file whose image was
// replaced. It does not show their values, which may be secret.
func (l *Loaded) warnOfForeignVariables(environ []string, p *problems) {
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		if setting, ok := foreignVariables[name]; ok {
			p.all = append(p.all, Problem{
				Where:   "environment",
				Text:    fmt.Sprintf("%s has no effect; use the setting %s (%s)", name, setting, l.byName[setting].Env),
				Warning: true,
			})
		}
	}
}
