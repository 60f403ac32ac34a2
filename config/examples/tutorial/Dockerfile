FROM python:3.13-slim
RUN pip install --no-cache-dir psycopg2-binary
COPY --chown=65534 app.py /app.py
USER 65534
CMD ["python3", "/app.py"]
