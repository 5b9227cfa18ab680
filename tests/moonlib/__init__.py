"""The Python tests share these modules, for example to start servers (server.py) and to speak RESP (resp.py)."""
