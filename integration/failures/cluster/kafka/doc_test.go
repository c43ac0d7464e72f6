// Package kafka checks what Kafka clients see while the nodes of a cluster fail.
package kafka
