// Package amqp checks what AMQP clients see while the nodes of a cluster fail.
package amqp
