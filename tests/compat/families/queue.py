"""The message queue commands. tests/system/engines/test_queue.py compares them with a model."""

NOT_IN_REFERENCE = {f"MQ|{name}": "Moon" for name in "ACK CREATE DLQ DLQLEN DROP EXTEND INFO LEN NACK PEEK POP PUBLISH PUSH TRIGGER".split()}
