package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func franzAdmin(name, bootstrap string) {
	admin := kadm.NewClient(must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.MetadataMinAge(10*time.Millisecond))))
	defer admin.Close()
	c := newCalls(admin, "Close SetTimeoutMillis")
	id := must(admin.ListTopics(context.Background(), name))[name].ID
	franzCluster(c, name)
	franzTopicCalls(c, name)
	franzGroups(c, name, id)
	franzSecurity(c, name)
	// Last, because the marker takes an offset.
	c.call("WriteTxnMarkers", "ProducerID:999", kadm.TxnMarkers{ProducerID: 999, Topics: kadm.TopicsSet{name: {0: {}}}})
	c.finish()
}

func franzCluster(c *calls, name string) {
	at := kadm.TopicsSet{name: {0: {}}}
	c.call("ApiVersions", "NodeID:1")
	c.call("ListBrokers", "NodeID:1")
	c.call("BrokerMetadata", "kLaMm")
	c.call("Metadata", "Topic:"+name, name)
	c.call("UpdateFeatures", "!INVALID_UPDATE_VERSION", true, kadm.FeatureUpdate{Feature: "no.such.feature", MaxVersionLevel: 1, UpgradeType: 1})
	backoff := []kadm.AlterConfig{{Name: "log.cleaner.backoff.ms", Value: new("43210")}}
	for _, function := range []string{"ValidateAlterBrokerConfigsState", "AlterBrokerConfigsState", "ValidateAlterBrokerConfigs", "AlterBrokerConfigs"} {
		c.call(function, "Name:1", backoff, 1)
	}
	c.call("DescribeBrokerConfigs", "43210", 1)
	c.call("ListConfigResources", name)
	c.call("DescribeAllLogDirs", name, at)
	c.call("DescribeBrokerLogDirs", name, 1, at)
	c.call("AlterAllReplicaLogDirs", "!LOG_DIR_NOT_FOUND", kadm.AlterReplicaLogDirsReq{"/none": at})
	c.call("AlterBrokerReplicaLogDirs", "!LOG_DIR_NOT_FOUND", 1, kadm.AlterReplicaLogDirsReq{"/none": at})
	c.call("ElectLeaders", "!ELECTION_NOT_NEEDED", kadm.ElectPreferredReplica, at)
	c.call("AlterPartitionAssignments", name, kadm.AlterPartitionAssignmentsReq{name: {0: {1}}})
	c.call("ListPartitionReassignments", "", at)
	for _, function := range []string{"OffetForLeaderEpoch", "OffsetForLeaderEpoch"} {
		c.call(function, "EndOffset:10", kadm.OffsetForLeaderEpochRequest{name: {0: 0}})
	}
	c.call("FindTxnCoordinators", "NodeID:1", name)
	c.call("ListTransactions", "TxnID:"+name, nil, nil)
	c.call("ListTransactionsByTxPattern", "TxnID:"+name, nil, nil, "franz.*")
	c.call("DescribeTransactions", "Empty", name)
	c.call("DescribeProducers", name, at)
}

func franzTopicCalls(c *calls, name string) {
	topic := name + "-new"
	c.call("ValidateCreateTopics", topic, 1, 1, nil, topic)
	c.call("CreateTopic", topic, 1, 1, nil, topic)
	c.call("CreateTopics", topic+"er", 1, 1, nil, topic+"er")
	c.call("ValidateCreatePartitions", topic, 1, topic)
	c.call("CreatePartitions", topic, 1, topic)
	c.call("ValidateUpdatePartitions", topic, 3, topic)
	c.call("UpdatePartitions", topic, 3, topic)
	c.call("ListTopics", topic)
	c.call("ListTopicsWithInternal", "__consumer_offsets")
	retention := []kadm.AlterConfig{{Name: "retention.ms", Value: new("1234567")}}
	for _, function := range []string{"ValidateAlterTopicConfigsState", "AlterTopicConfigsState", "ValidateAlterTopicConfigs", "AlterTopicConfigs"} {
		c.call(function, topic, retention, topic)
	}
	c.call("DescribeTopicConfigs", "1234567", topic)
	c.call("DeleteTopic", topic, topic)
	c.call("DeleteTopics", topic+"er", topic+"er")
	c.call("DeleteRecords", "LowWatermark:2", kadm.Offsets{name: {0: {Topic: name, At: 2}}})
	c.call("ListStartOffsets", "Offset:2 ", name)
	c.call("ListLocalLogStartOffsets", "Offset:2 ", name)
	c.call("ListOffsetsAfterMilli", "Offset:2 ", 1, name)
	c.call("ListEndOffsets", "Offset:10", name)
	c.call("ListCommittedOffsets", "Offset:10", name)
	c.call("ListMaxTimestampOffsets", "Offset:9", name)
	c.call("ListLatestRemoteOffsets", "Offset:-1", name)
}

func franzGroups(c *calls, name string, id kadm.TopicID) {
	offsets := func(at int64) map[int32]kadm.Offset {
		return map[int32]kadm.Offset{0: {Topic: name, TopicID: id, At: at, LeaderEpoch: -1}}
	}
	c.call("FindGroupCoordinators", "NodeID:1", name)
	c.call("ListGroups", name)
	c.call("ListGroupsByType", name, []string{"classic"})
	c.call("DescribeGroups", "Empty", name)
	c.call("DescribeConsumerGroups", "!GROUP_ID_NOT_FOUND", name)
	c.call("CommitOffsets", name, name, kadm.Offsets{name: offsets(4)})
	c.call("FetchOffsets", "At:4", name)
	c.call("CommitAllOffsets", "", name, kadm.Offsets{name: offsets(5)})
	c.call("FetchOffsetsForTopics", "At:5", name, name)
	c.call("CommitOffsetsByID", "At:6", name, kadm.OffsetsByID{id: offsets(6)})
	c.call("FetchManyOffsets", "At:6", name)
	c.call("CommitAllOffsetsByID", "", name, kadm.OffsetsByID{id: offsets(7)})
	c.call("FetchOffsetsByID", "At:7", name)
	c.call("Lag", "Lag:3", name)
	c.call("LeaveGroup", "!UNKNOWN_MEMBER_ID", kadm.LeaveGroup(name).InstanceIDs("none"))
	c.call("DeleteOffsets", name, name+"-other", kadm.TopicsSet{name: {0: {}}})
	c.call("DeleteGroup", name, name)
	c.call("DeleteGroups", "!GROUP_ID_NOT_FOUND", name)
	c.call("FindShareCoordinators", "!INVALID_REQUEST", name)
	workers := name + "-share"
	c.call("AlterShareGroupOffsets", name, workers, kadm.Offsets{name: offsets(7)})
	c.call("DescribeShareGroups", "Empty", workers)
	c.call("DescribeShareGroupOffsets", "StartOffset:7", workers)
	c.call("DeleteShareGroupOffsets", name, workers, name)
}

func franzSecurity(c *calls, name string) {
	acl := kadm.NewACLs().Topics(name).ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:" + name).AllowHosts("*").Operations(kadm.OpRead)
	c.call("CreateACLs", name, acl)
	c.call("DescribeACLs", "Described:Principal:User:"+name, acl)
	c.call("DeleteACLs", "Deleted:Principal:User:"+name, acl)
	c.call("AlterUserSCRAMs", name, nil, []kadm.UpsertSCRAM{{User: name, Mechanism: kadm.ScramSha256, Iterations: 4321, Password: "password"}})
	c.call("DescribeUserSCRAMs", "4321", name)
	quota := []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &name}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 4321}},
	}}
	c.call("ValidateAlterClientQuotas", name, quota)
	c.call("AlterClientQuotas", name, quota)
	c.call("DescribeClientQuotas", "4321", false, []kadm.DescribeClientQuotaComponent{{Type: "user", MatchName: &name}})
	// Tokens are for users that have logged in.
	const anonymous = "!DELEGATION_TOKEN_REQUEST_NOT_ALLOWED"
	c.call("CreateDelegationToken", anonymous, nil)
	c.call("RenewDelegationToken", anonymous, make([]byte, 64), time.Hour)
	c.call("ExpireDelegationToken", anonymous, make([]byte, 64), time.Hour)
	c.call("DescribeDelegationTokens", anonymous)
}
