// Package access answers every question of access, and names the rule that decided.
//
// A user may do what one of its rules allows and none denies. Adding an allow rule never takes a right away,
// and adding a denial never gives one. This holds in every protocol.
//
// A rule is an MQTT rule, an ACL, or one of RabbitMQ's patterns together with the topic permission that
// narrows the pattern. A tag and the answer of an Authorizer count as rules that allow.
//
// For example, alice has the write pattern ".*" and the rule "deny write mqtt admin/#". The pattern lets her
// publish to "dev/1" over MQTT, and to the routing key "dev.1" at amq.topic. The denial refuses both
// "admin/reset" and "admin.reset", and the Decision names that denial.
//
// A Directory gives the Rights of an identity or of a kernel.Owner. Rights decide about one object. A Checker
// combines such decisions into the answer to a request. An Author holds the rules that limit a stored object.
// DESIGN.md lists each request with its method.
//
// The package does no I/O, except that an Authorizer may.
package access
