package kafka

import (
	"hash/crc32"
	"hash/fnv"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// partitioner maps a key to one of n partitions.
type partitioner func(key []byte, n int) int

// partitioners has the values of --partitioner. Each is the default of the client that it is named after.
var partitioners = map[string]partitioner{
	"":           javaPartition,
	"java":       javaPartition,
	"librdkafka": librdkafkaPartition,
	"sarama":     saramaPartition,
}

// javaPartitioners are reused, because each new one seeds a random generator. They do not depend on the topic.
var javaPartitioners = sync.Pool{New: func() any { return kgo.StickyKeyPartitioner(nil).ForTopic("") }}

// javaPartition uses murmur2. The key must not be nil.
func javaPartition(key []byte, n int) int {
	p := javaPartitioners.Get().(kgo.TopicPartitioner)
	defer javaPartitioners.Put(p)
	return p.Partition(&kgo.Record{Key: key}, n)
}

// librdkafkaPartition uses CRC-32. librdkafka's default sends an empty key to a random partition, but here an empty key
// keeps its order like any other.
func librdkafkaPartition(key []byte, n int) int { return int(crc32.ChecksumIEEE(key) % uint32(n)) }

// saramaPartition uses FNV-1a, which Sarama reads as a signed number.
var saramaPartition = partitioner(kgo.SaramaCompatHasher(func(key []byte) uint32 {
	h := fnv.New32a()
	_, _ = h.Write(key) // a hash never fails
	return h.Sum32()
}))
