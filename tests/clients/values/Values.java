import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.EnumValueDescriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.FieldMaskProto;
import com.google.protobuf.Message;
import com.google.protobuf.StructProto;
import com.google.protobuf.TimestampProto;
import com.networknt.schema.SchemaRegistry;
import com.networknt.schema.SpecificationVersion;
import java.io.ByteArrayOutputStream;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.avro.Conversions;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericFixed;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.BinaryEncoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/**
 * Values FORMAT FILE reads each value of each line with Java's library, and writes it again.
 * tests/tests/registry/values.rs describes the lines.
 */
public class Values {
    private static final HexFormat HEX = HexFormat.of();
    private static final JsonMapper JSON = JsonMapper.builder()
            .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS, DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            .build();

    /** Throws if the library cannot read the data. */
    private interface Reader {
        Reading read(byte[] data) throws Exception;
    }

    public record Reading(Object value, String written) {}

    public static void main(String[] arguments) throws Exception {
        // Damaged lengths would otherwise fill the memory before the data is found to end.
        for (String limit : List.of("bytes", "string", "collectionItems")) {
            System.setProperty("org.apache.avro.limits." + limit + ".maxLength", "1000000");
        }
        for (String line : Files.readAllLines(Path.of(arguments[1]))) {
            JsonNode values = JSON.readTree(line);
            String schema = values.get("schema").asString();
            Reader reader = switch (arguments[0]) {
                case "avro" -> avro(schema);
                case "protobuf" -> protobuf(schema);
                default -> json(schema);
            };
            List<Reading> readings = new ArrayList<>();
            for (JsonNode data : values.get("data")) {
                try {
                    readings.add(reader.read(HEX.parseHex(data.asString())));
                } catch (Exception unreadable) {
                    readings.add(null);
                }
            }
            System.out.writeBytes(JSON.writeValueAsBytes(readings));
            System.out.println();
        }
    }

    private static Reader avro(String text) {
        Schema schema = new Schema.Parser().parse(text);
        GenericData withDecimals = new GenericData();
        withDecimals.addLogicalTypeConversion(new Conversions.DecimalConversion());
        GenericDatumReader<Object> converting = new GenericDatumReader<>(schema, schema, withDecimals);
        GenericDatumReader<Object> plain = new GenericDatumReader<>(schema);
        return data -> {
            BinaryDecoder decoder = DecoderFactory.get().binaryDecoder(data, null);
            Object value = plain.read(null, decoder);
            if (!decoder.isEnd()) {
                return null;
            }
            // This encoder writes arrays and maps in several blocks, each with its size.
            ByteArrayOutputStream out = new ByteArrayOutputStream();
            BinaryEncoder encoder = new EncoderFactory().configureBlockSize(64).blockingBinaryEncoder(out, null);
            new GenericDatumWriter<>(schema).write(value, encoder);
            encoder.flush();
            Object converted = converting.read(null, DecoderFactory.get().binaryDecoder(data, null));
            return new Reading(described(converted), HEX.formatHex(out.toByteArray()));
        };
    }

    private static Object described(Object value) {
        Map<String, Object> members = new HashMap<>();
        if (value instanceof GenericRecord record) {
            record.getSchema().getFields().forEach(field -> members.put(field.name(), described(record.get(field.pos()))));
            return members;
        } else if (value instanceof Map<?, ?> map) {
            map.forEach((key, member) -> members.put(key.toString(), described(member)));
            return members;
        } else if (value instanceof List<?> items) {
            return items.stream().map(Values::described).toList();
        } else if (value instanceof ByteBuffer bytes) {
            return described(ByteString.copyFrom(bytes));
        } else if (value instanceof GenericFixed fixed) {
            return described(ByteString.copyFrom(fixed.bytes()));
        } else if (value instanceof ByteString bytes) {
            return Map.of("$hex", HEX.formatHex(bytes.toByteArray()));
        } else if (value instanceof Float || value instanceof Double) {
            return Map.of("$float", Double.toString(((Number) value).doubleValue()));
        } else if (value instanceof BigDecimal decimal) {
            return decimal.toPlainString();
        }
        return value == null || value instanceof Number || value instanceof Boolean ? value : value.toString();
    }

    private static Reader protobuf(String text) throws Exception {
        FileDescriptor[] imports = {FieldMaskProto.getDescriptor(), StructProto.getDescriptor(), TimestampProto.getDescriptor()};
        FileDescriptorProto file = FileDescriptorProto.parseFrom(Base64.getDecoder().decode(text));
        Descriptor root = FileDescriptor.buildFrom(file, imports).getMessageTypes().get(0);
        return data -> {
            Message message = DynamicMessage.parseFrom(root, data);
            return new Reading(fields(message), HEX.formatHex(message.toByteArray()));
        };
    }

    private static Object fields(Message message) {
        Map<String, Object> members = new HashMap<>();
        for (FieldDescriptor field : message.getDescriptorForType().getFields()) {
            Object value = message.getField(field);
            if (field.isMapField()) {
                List<FieldDescriptor> parts = field.getMessageType().getFields();
                Map<String, Object> entries = new HashMap<>();
                for (Object entry : (List<?>) value) {
                    Object key = fieldValue(parts.get(0), ((Message) entry).getField(parts.get(0)));
                    entries.put(key.toString(), fieldValue(parts.get(1), ((Message) entry).getField(parts.get(1))));
                }
                members.put(field.getName(), entries);
            } else if (value instanceof List<?> items) {
                members.put(field.getName(), items.stream().map(item -> fieldValue(field, item)).toList());
            } else if (!field.hasPresence() || message.hasField(field)) {
                members.put(field.getName(), fieldValue(field, value));
            }
        }
        return members;
    }

    private static Object fieldValue(FieldDescriptor field, Object value) {
        if (value instanceof EnumValueDescriptor constant) {
            if (constant.getName().equals("NULL_VALUE")) {
                return null;
            }
            return constant.getIndex() < 0 ? (Object) constant.getNumber() : constant.getName();
        }
        return switch (field.getType()) {
            case MESSAGE, GROUP -> fields((Message) value);
            case UINT32, FIXED32 -> Integer.toUnsignedLong((Integer) value);
            case UINT64, FIXED64 -> new BigInteger(Long.toUnsignedString((Long) value));
            default -> described(value);
        };
    }

    private static Reader json(String text) {
        var schema = SchemaRegistry.withDefaultDialect(SpecificationVersion.DRAFT_7).getSchema(text);
        return data -> {
            JsonNode value = JSON.readTree(data);
            boolean isValid = !value.isMissingNode() && schema.validate(value).isEmpty();
            return isValid ? new Reading(true, HEX.formatHex(JSON.writeValueAsBytes(value))) : null;
        };
    }
}
