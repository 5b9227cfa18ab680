"""Vector stores for LangChain (the extra `langchain`) and LlamaIndex (the extra `llamaindex`)."""
